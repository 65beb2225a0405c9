/**
 * Measures the CPU time of `npm start` until the cluster is ready, in a copy of this checkout. A first start has to
 * build the bundle, and has an empty compile cache. The baseline is a first start from the sources, with one master and
 * one gateway. Linux only.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freePort } from '#test/support/free-port.ts'
import { ROOT } from '#tools/release/bundle.ts'
import type { Bench } from './bench.ts'
import { usageOfTree } from './process-tree.ts'

const COPIED = ['bin', 'docs/operations', 'package.json', 'src', 'tools', 'tsconfig.json', 'web']
const LINKED = ['crates', 'node_modules', 'vendor']
const BASELINE = ['node', 'src/cli/main.ts', 'dev', '--masters=1', '--gateways=1']
const NPM_START = ['npm', 'start', '--']
const STARTS = [
  { what: 'first start, 1 master and 1 gateway', server: 'sources', command: BASELINE, isFirst: true },
  { what: 'first start', server: 'npm start', command: NPM_START, isFirst: true },
  { what: 'later start', server: 'npm start', command: NPM_START, isFirst: false },
]

interface Usage {
  readonly cpuSeconds: number
  readonly memoryBytes: number
}

export const bench: Bench = {
  name: 'start',
  summary: 'CPU time of npm start until it is ready, against a start from the sources',
  flags: [],
  async run({ quick, log }) {
    const dir = mkdtempSync(join(tmpdir(), 'drover-start-'))
    try {
      for (const name of COPIED) cpSync(join(ROOT, name), join(dir, name), { recursive: true })
      for (const name of LINKED) symlinkSync(join(ROOT, name), join(dir, name))
      const starts = STARTS.map((start) => ({ ...start, usages: [] as Usage[] }))
      for (let round = 0; round < (quick ? 1 : 3); round++)
        for (const { what, command, isFirst, usages } of starts) {
          if (isFirst)
            for (const name of ['dist', 'tmp']) rmSync(join(dir, name), { recursive: true, force: true })
          const usage = await measure(command, dir)
          log(`${what}: ${usage.cpuSeconds.toFixed(1)} s of CPU`)
          usages.push(usage)
        }
      const medians = starts.map(({ what, server, usages }) => ({
        what,
        server,
        ...(usages.toSorted((a, b) => a.cpuSeconds - b.cpuSeconds)[usages.length >> 1] as Usage),
      }))
      const rows = medians.map(({ memoryBytes, ...row }) => ({
        ...row,
        cpuRatio: row.cpuSeconds / (medians[0] as Usage).cpuSeconds,
        memoryMB: Math.round(memoryBytes / 1e6),
      }))
      return { rows }
    } finally {
      rmSync(dir, { recursive: true, force: true })
    }
  },
}

/** Starts a cluster, reads what its processes have used once it is ready, and stops it. */
async function measure([command = '', ...args]: readonly string[], dir: string): Promise<Usage> {
  const ports = [`--port=${await freePort()}`, `--dashboard-port=${await freePort()}`]
  mkdirSync(join(dir, 'tmp'), { recursive: true })
  const child = spawn(command, [...args, ...ports], {
    cwd: dir,
    env: { ...process.env, TMPDIR: join(dir, 'tmp') },
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const stop = (): void => void child.kill('SIGTERM')
  process.once('exit', stop)
  // Every process of the cluster holds the pipe, so it closes when all have exited.
  const closed = once(child, 'close')
  const ready = Promise.withResolvers<void>()
  let output = ''
  child.stdout.on(
    'data',
    (bytes: Buffer) => (output += bytes.toString()).includes('is running') && ready.resolve(),
  )
  try {
    await Promise.race([ready.promise, closed])
    assert.match(output, /is running/)
    return usageOfTree(child.pid as number)
  } finally {
    stop()
    await closed
    process.off('exit', stop)
  }
}
