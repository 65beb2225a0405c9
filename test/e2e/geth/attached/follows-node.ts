/** Checks that a gateway agrees with its node on the newest and the safe block. The chain must be standing still. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { result } from '#test/support/json-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import type { AttachedRig } from './rig.ts'

const WAIT_MS = 60_000

/** Reads a block at the gateway as soon as the node has made it its head. */
export async function assertNewBlockIsFound(
  { network, client, twin }: AttachedRig,
  url: string,
): Promise<void> {
  client.hold()
  await network.block()
  const number = await result(twin, 'eth_blockNumber')
  const readAt = (at: string) =>
    Promise.all([
      result(at, 'eth_getBlockByNumber', [number, false]),
      result(at, 'eth_getLogs', [{ fromBlock: number, toBlock: number }]),
      result(at, 'eth_call', [{ data: '0x435f5260205ff3' }, number]), // returns NUMBER
    ])
  client.release()
  while (!client.isUpToDate) await sleep(1)
  assert.deepEqual(await readAt(url), await readAt(twin))
}

/** Lowers the node's safe block without a reorg, and restores it. */
export async function assertSafeMovesBack(
  { network, client, finalityAt, ancestor }: AttachedRig,
  url: string,
): Promise<void> {
  const head = network.chain.at(-1) ?? assert.fail()
  const { hash, number } = finalityAt(head, 'safe') ?? assert.fail()
  const served = async () => ((await result(url, 'eth_getHeaderByNumber', ['safe'])) as { hash: string }).hash
  for (const safe of [hash, ancestor(hash, number - 9), hash]) {
    await network.net.setHead(client.node, head.hash, { safe })
    await waitFor('the safe block', WAIT_MS, async () => (await served()) === safe || undefined)
  }
}
