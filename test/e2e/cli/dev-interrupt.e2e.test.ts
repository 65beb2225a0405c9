/** `drover dev` can be interrupted at any stage of its start, and its data directory survives `kill -9`. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 90_000
/** Less than the 8 s after which a supervisor gives up on a single child. */
const STOP_MS = 7_000
const options = { ...needs('anvil'), skip: needs('anvil').skip || process.platform !== 'linux' }

async function createDev(...flags: readonly string[]): Promise<DroverProcess> {
  const ports = [`--port=${await freePort()}`, `--dashboard-port=${await freePort()}`]
  return new DroverProcess('dev', '--masters=1', '--replicas=1', '--gateways=1', ...ports, ...flags)
}

function nameOf(pid: number | undefined): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/comm`, 'utf8').trimEnd()
  } catch {
    return undefined // the process has exited
  }
}

for (const [stage, event] of [
  ['watchdog', 'Ctrl-C'],
  ['feed', 'Ctrl-C'],
  ['replica', 'Ctrl-C'],
  ['dashboard', 'Ctrl-C'],
  ['master', 'a crash'],
] as const)
  test(`drover dev stops promptly on ${event} while the ${stage} process starts`, options, async (t) => {
    // Nothing may wait for the next block.
    const dev = await createDev('--block-time=60s')
    t.after(() => dev.stop())
    dev.start().catch(() => {}) // it never becomes ready
    const starting = await waitFor(stage, WAIT_MS, () =>
      childrenOf(dev.pid).find(({ pid }) => nameOf(pid) === `drover ${stage}`.slice(0, 15)),
    )
    const children = childrenOf(dev.pid)
    const startedMs = performance.now()
    if (event === 'a crash') process.kill(starting.pid, 'SIGKILL')
    const code = await (event === 'Ctrl-C' ? dev.kill('SIGINT') : dev.waitForExit())
    const elapsedMs = performance.now() - startedMs
    assert.ok(elapsedMs < scaled(STOP_MS), `${elapsedMs} ms\n${dev.log}`)
    assert.equal(code, event === 'Ctrl-C' ? 0 : 1, dev.log)
    if (event === 'a crash') await dev.waitForLog(/drover: .*m1 exited.*\[dev\/role-failed\]\n$/)
    assert.doesNotMatch(dev.log, /did not stop in time|is running/)
    assert.deepEqual(
      children.flatMap(({ pid }) => nameOf(pid) ?? []),
      [],
    )
  })

test('drover dev names its processes, and continues its chain right after kill -9', options, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-kill-'))
  const dev = await createDev('--block-time=250ms', `--datadir=${dir}`)
  t.after(async () => {
    await dev.kill('SIGTERM')
    rmSync(dir, { recursive: true, force: true })
  })
  type Block = { readonly number: string; readonly hash: string }
  const blockAt = async (url: unknown, tag: string) =>
    (await result(String(url), 'eth_getBlockByNumber', [tag, false])) as Block

  const first = await dev.start(scaled(WAIT_MS))
  assert.deepEqual(
    [dev.pid, ...childrenOf(dev.pid).map(({ pid }) => pid)].map((pid) => String(nameOf(pid))).sort(),
    ['dashboar', 'dev', 'feed', 'gateway', 'master', 'replica', 'watchdog'].map((name) => `drover ${name}`),
  )
  const head = await waitFor('a block', WAIT_MS, () => blockAt(first['gateway'], 'latest'))
  await dev.kill('SIGKILL')

  const { gateway } = await dev.start(scaled(WAIT_MS))
  const restarted = await waitFor('a block', WAIT_MS, () => blockAt(gateway, 'latest'))
  await waitFor(
    'new blocks',
    WAIT_MS,
    async () =>
      Number((await blockAt(gateway, 'latest')).number) >
        Math.max(Number(restarted.number), Number(head.number)) + 3 || undefined,
  )
  assert.equal((await blockAt(gateway, head.number)).hash, head.hash)
})
