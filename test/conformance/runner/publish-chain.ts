/** Publishes the chain of a conformance suite on a feed, as a master would, so that a replica can serve it without a node. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { decodeRlpAt } from '#ethereum/chain/codec/rlp.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { genesisFeed } from '#master/chain/genesis-feed.ts'
import { Feed, headAt, heartbeatAt, partsOf } from '#replica/sync/testing/feed.ts'
import { feedOpener } from '#service/runtime/feed.ts'
import { createExecutedChain } from '#test/conformance/executed-chain.ts'
import { NO_SECURITY } from '#test/support/cluster.ts'

/** Executes the suite's blocks, and appends them as finalized to the empty feed at `address`. Returns the head's hash. */
export async function publishChain(suite: string, address: string): Promise<string> {
  const text = readFileSync(join(suite, 'genesis.json'), 'utf8')
  const blocks = readFileSync(join(suite, 'chain.rlp'))
  const genesis = parseGenesis(text)
  const chain = createExecutedChain(text)
  const feed = new Feed()
  let head = refOf(genesis.header)
  await feed.publish('m1', genesisFeed(genesis, genesis.header))
  for (let at = 0; at < blocks.length;) {
    const { item, end } = decodeRlpAt(blocks, at)
    const frame = chain.add(item, true)
    head = refOf(frame.block.header)
    await feed.publish('m1', ...partsOf(frame), headAt(frame, frame), heartbeatAt(head))
    at = end
  }
  const records = await feed.log.read(0, { maxBytes: Number.MAX_SAFE_INTEGER })
  assert.equal(records.length, (await feed.log.bounds()).next)
  const target = await feedOpener(address, NO_SECURITY, { chainId: 0, mayCreate: true })()
  await target.append(records.map(({ bytes }) => bytes))
  await target.close()
  return head.hash
}
