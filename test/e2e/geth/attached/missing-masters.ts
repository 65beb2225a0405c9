/** Adds a replica and a gateway without `--masters` to an attached cluster, and checks that they say so. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { AttachedCluster } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000

export async function assertMissingMastersNamed(cluster: AttachedCluster): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-no-masters-'))
  const link = `unix:${join(dir, 'link')}`
  const port = await freePort()
  const url = `http://127.0.0.1:${port}`
  const replica = new DroverProcess(
    'replica',
    ...['--feed', cluster.addressesOf('feed'), cluster.secretArg, '--datadir', join(dir, 'store')],
    ...['--listen', link, '--port', '0', '--rpc-threads', '1'],
  )
  const gateway = new DroverProcess('gateway', '--replicas', link, '--port', String(port), cluster.secretArg)
  try {
    await Promise.all([replica.start(WAIT_MS), gateway.start(WAIT_MS)])
    await waitFor('the gateway', WAIT_MS, async () => (await fetch(`${url}/ready`)).ok || undefined)
    for (const [method, param] of [
      ['eth_getBalance', `0x${'77'.repeat(20)}`],
      ['eth_sendRawTransaction', '0x00'],
    ] as const) {
      const { error } = await rpcCall(url, method, [param])
      assert.equal(error?.code, -32000, method)
      assert.match(error.message, /with --masters$/)
    }
    const { output: status } = await DroverProcess.run('status', '--gateway', url)
    assert.doesNotMatch(status, /^Healthy/)
    assert.match(status, /gateway\/no-masters.*replica\/no-masters/s)
  } finally {
    await Promise.all([gateway.stop(), replica.stop()])
    rmSync(dir, { recursive: true })
  }
}
