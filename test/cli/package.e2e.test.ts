/** The tarball of `npm pack`, installed in an empty folder by the machine's own Node, without the clone's packages. */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import test from 'node:test'
import { promisify } from 'node:util'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { ownRelease } from '#cli/process/life/release.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/needs.ts'
import { waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'

const WAIT_MS = 120_000

/** Without all that `npm test` has added. */
const env = {
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^npm_(?!config_registry)/.test(name)),
  ),
  PATH: (process.env['PATH'] ?? '')
    .split(delimiter)
    .filter((folder) => !folder.includes('node_modules'))
    .join(delimiter),
}

async function run(cwd: string, command: string, ...words: readonly string[]): Promise<string> {
  return (await promisify(execFile)(command, words, { cwd, env })).stdout
}

test('the package runs a cluster and its page in an empty folder', needs('anvil'), async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover package '))
  t.after(() => rmSync(dir, { recursive: true, force: true }))
  await run(ROOT, 'npm', 'pack', '--pack-destination', dir)
  await run(
    dir,
    'npm',
    'install',
    '--prefix',
    dir,
    '--prefer-offline',
    '--no-audit',
    `./drover-${ownRelease()}.tgz`,
  )
  for (const absent of ['drover/src', 'typescript', 'esbuild', 'viem'])
    assert.ok(!existsSync(join(dir, 'node_modules', absent)), absent)
  assert.equal(await run(dir, 'npx', '--no', '--', 'drover', '--version'), `drover ${ownRelease()}\n`)

  const [port, pagePort] = [await freePort(), await freePort()]
  const words = [
    '--no',
    '--',
    'drover',
    'dev',
    '--replicas=1',
    `--port=${port}`,
    `--dashboard-port=${pagePort}`,
  ]
  const npx = spawn('npx', words, { cwd: dir, env, stdio: ['ignore', 'pipe', 'inherit'] })
  // Each process of the cluster holds the pipe, so it closes when all have ended.
  const closed = once(npx, 'close')
  let output = ''
  npx.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()))
  try {
    await waitFor('the cluster', WAIT_MS, () => output.includes('is running') || undefined)
    const gateway = `http://127.0.0.1:${port}`
    await waitFor(
      'blocks',
      WAIT_MS,
      async () => Number(await result(gateway, 'eth_blockNumber', [])) > 2 || undefined,
    )
    const transfer = { from: DEV_ACCOUNTS[0], to: DEV_ACCOUNTS[1], value: '0x1' }
    const trace = await waitFor('a trace', WAIT_MS, () =>
      result(gateway, 'debug_traceCall', [transfer, 'latest', { tracer: 'callTracer' }]),
    )
    assert.partialDeepStrictEqual(trace, { gasUsed: '0x5208' })
    for (const file of ['', 'page.js', 'style.css'])
      assert.equal((await fetch(`http://127.0.0.1:${pagePort}/${file}`)).status, 200, file)
  } finally {
    npx.kill('SIGTERM')
    await closed
  }
})
