/**
 * Sends transactions through one gateway and polls for their receipts at two, with a proxy on the node's socket. The
 * transactions are those of a block that the node receives only afterwards.
 */
import assert from 'node:assert/strict'
import { type Hex, keccak256 } from 'viem'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import type { AttachedCluster } from '#test/support/attached-cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import type { SocketProxy } from './node-share.ts'
import type { AttachedRig } from './rig.ts'

const WAIT_MS = 120_000
const SEND = 'eth_sendRawTransaction'
const RECEIPT = 'eth_getTransactionReceipt'

/**
 * The chain must be standing still.
 *
 * @returns a summary
 */
export async function assertPollsStayOffNode(
  rig: AttachedRig,
  cluster: AttachedCluster,
  proxy: SocketProxy,
): Promise<string> {
  const port = await freePort()
  const members = ['--masters', cluster.addressesOf('master'), '--replicas', cluster.addressesOf('replica')]
  const other = new DroverProcess('gateway', ...members, cluster.secretArg, '--port', String(port))
  const otherUrl = `http://127.0.0.1:${port}`
  try {
    await other.start(WAIT_MS)
    await waitFor('the gateway', WAIT_MS, async () => (await fetch(`${otherUrl}/ready`)).ok || undefined)
    return await sendAndPoll(rig, [cluster.url, otherUrl], proxy)
  } finally {
    rig.client.release()
    await other.stop()
  }
}

async function sendAndPoll(rig: AttachedRig, urls: readonly [string, string], proxy: SocketProxy) {
  const [sender, poller] = urls
  const rawOf = (index: number) =>
    ((rig.network.chain.at(index) ?? assert.fail()).payload['transactions'] as Hex[]).filter(
      (raw) => !raw.startsWith('0x03'),
    )
  const payer = new Wallet('payer')
  const nonce = Number(await result(rig.twin, 'eth_getTransactionCount', [payer.address, 'latest']))
  const replaced = await payer.sign({ to: payer.address, nonce, tip: 500_000_000n })
  rig.client.hold()
  await rig.network.block()

  const endRecording = proxy.record()
  let polls = 0
  const poll = (url: string, hash: string): Promise<unknown> => (polls++, result(url, RECEIPT, [hash]))
  const hashes: string[] = []
  for (const raw of [replaced, ...rawOf(-1)]) {
    // The pool rejects some transactions that are valid in a block, but the cluster has seen those too.
    await rpcCall(sender, SEND, [raw])
    hashes.push(keccak256(raw))
    for (const url of [poller, sender]) assert.equal(await poll(url, keccak256(raw)), null)
  }
  rig.client.release()
  for (const url of urls) {
    await waitFor('a receipt', WAIT_MS, async () => (await poll(url, hashes[1] as string)) ?? undefined)
    for (const hash of hashes)
      assert.deepEqual(await poll(url, hash), await result(rig.twin, RECEIPT, [hash]))
  }
  const seen = endRecording()
  const count = (method: string): number => seen.split(`"${method}"`).length - 1
  const summary = `${polls} polls for ${hashes.length} transactions: the node got ${count(RECEIPT)} of them, ${count(SEND)} sends and ${count('eth_getTransactionCount')} nonce reads`
  assert.ok(count(SEND) >= hashes.length, summary)
  assert.equal(count(RECEIPT), 0, summary)
  assert.ok(count('eth_getTransactionCount') < hashes.length, summary)

  const old = rawOf(10).at(-1) as Hex
  await assert.rejects(result(sender, SEND, [old]), /nonce too low/)
  const receipt = await result(rig.twin, RECEIPT, [keccak256(old)])
  assert.notEqual(receipt, null)
  assert.deepEqual(await result(poller, RECEIPT, [keccak256(old)]), receipt)
  return summary
}
