/** Runs the scale benchmark on a tiny state. Its figures mean nothing at this size, but every response is checked. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { cgroupsMissing } from '#test/chaos/memory-cgroup.ts'
import { childrenOf } from '#test/support/drover-process.ts'
import { waitFor } from '#test/support/wait.ts'

const NEEDS_CGROUPS = { skip: cgroupsMissing() ?? false }

function startBench(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-'))
  const tool = join(import.meta.dirname, '..', '..', '..', 'tools', 'bench.ts')
  const child = spawn(process.execPath, [tool, 'scale', '--sizes', '0.02', '--blocks', '2', '--json'], {
    env: { ...process.env, TMPDIR: dir },
  })
  const output = { stdout: '', stderr: '' }
  child.stdout.on('data', (bytes) => (output.stdout += bytes))
  child.stderr.on('data', (bytes) => (output.stderr += bytes))
  const closed = once(child, 'close')
  t.after(async () => {
    child.kill('SIGTERM')
    await closed
    rmSync(dir, { recursive: true })
  })
  const beds = (): string[] => readdirSync(dir).filter((name) => name.startsWith('drover-scale-'))
  return { child, output, closed, beds }
}

test('bench scale runs every phase, and removes its files', NEEDS_CGROUPS, async (t) => {
  const { output, closed, beds } = startBench(t)
  await closed
  const json = /^\{"bench".*/m.exec(output.stdout)?.[0]
  assert.ok(json, output.stderr)
  const { rows } = JSON.parse(json) as { rows: { what: string; 'anonymous MB': number }[] }
  assert.deepEqual(
    rows.filter((row) => row['anonymous MB'] > 0).map(({ what }) => what),
    [
      'sync from a peer',
      'read of synced state',
      'trie',
      'block at a master',
      'block at a replica with a trie',
      'snapshot',
      'restore',
      'read of a snapshot',
      'block at a replica',
    ],
  )
  assert.deepEqual(beds(), [])
})

test(
  'bench scale stops its processes and removes its files on repeated signals',
  NEEDS_CGROUPS,
  async (t) => {
    const { child, closed, beds } = startBench(t)
    const isReplica = ({ argv }: { argv: string[] }): boolean => argv.includes('replica')
    const { pid } = await waitFor('a replica', 120_000, () => childrenOf(child.pid).find(isReplica))
    assert.equal(beds().length, 1)
    const signals = setInterval(() => child.kill('SIGINT'), 1)
    await closed.finally(() => clearInterval(signals))
    assert.deepEqual(beds(), [])
    await waitFor('the replica to exit', 30_000, () => !isAlive(pid) || undefined)
  },
)

/** A zombie has no command line. It remains if the machine's init process does not reap orphans. */
function isAlive(pid: number): boolean {
  return existsSync(`/proc/${pid}`) && readFileSync(`/proc/${pid}/cmdline`).length > 0
}
