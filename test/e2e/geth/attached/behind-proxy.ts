/** A cluster beside a real geth whose results a proxy changes, for the tests of the self-check. */
import assert from 'node:assert/strict'
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { GatewayStatus } from '#gateway/status/status.ts'
import { type Lie, startProxy } from '#test/e2e/geth/dishonest/proxy.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import { type AttachedRig, startAttachedRig } from './rig.ts'

export async function startRig(t: TestContext): Promise<AttachedRig> {
  const rig = await startAttachedRig({ accounts: 50, slots: 100, seed: t.name, history: 8 })
  t.after(() => rig.stop())
  return rig
}

export function reportAt(url: string) {
  return async () =>
    ((await (await fetch(`${url}/status`)).json()) as GatewayStatus).selfCheck ?? assert.fail()
}

/** Starts `drover run` with a gateway of two workers, behind a proxy. */
export async function startBehindProxy(t: TestContext, lie: Lie, settings: object = {}) {
  const rig = await startRig(t)
  const proxy = await startProxy(rig.twin, lie, {})
  t.after(() => proxy.stop())
  const dir = mkdtempSync(join(tmpdir(), 'drover-self-check-'))
  const file = join(dir, 'drover.yaml')
  const address = `127.75.${process.pid % 250}.2`
  const configure = (lists: object): void => {
    const document = {
      cluster: 'test',
      chain: 1337,
      datadir: dir,
      machines: { a: { address, roles: ['master', 'replica', 'gateway'] } },
      feed: { embedded: 'a' },
      master: { client: proxy.url, genesis: rig.genesisFile },
      replica: { rpcThreads: 1, trie: true },
      gateway: { processes: 2, drainDelay: '0s', forwardMethods: ['unboundedCalls'], ...lists },
    }
    writeFileSync(`${file}.new`, JSON.stringify(document))
    renameSync(`${file}.new`, file)
  }
  configure(settings)
  const run = new DroverProcess('run', '--config', file, '--machine', 'a')
  t.after(() => run.stop().then(() => rmSync(dir, { recursive: true })))
  await run.start()
  const url = `http://${address}:8545`
  const admin = `http://${address}:8611`
  const head = await result(rig.twin, 'eth_blockNumber')
  await waitFor('the head', 120_000, async () => (await result(url, 'eth_blockNumber')) === head || undefined)
  return { run, rig, proxy, file, url, admin, configure }
}
