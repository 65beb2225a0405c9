import assert from 'node:assert/strict'
import { test } from 'node:test'
import { chainAt } from '#gateway/testing/client-chain.ts'
import { LinkReader, LinkWriter } from '#cluster/link/codec/bytes.ts'
import { readClientChain, writeClientChain } from '#cluster/link/codec/client-chain.ts'
import { recentBlocks } from './recent-blocks.ts'

for (const [what, chain, calls, length] of [
  ['the same head', chainAt(100), 0, 32],
  ['a child', chainAt(101), 0, 32],
  ['a skipped block', chainAt(102), 1, 32],
  ['a reorg to a shorter branch', chainAt(99, { fork: 97 }), 2, 31],
  ['a deep reorg', chainAt(101, { fork: 50 }), 7, 9],
  ['a node that syncs', chainAt(500), 0, 2],
] as const)
  test(`after ${what}, ${calls} calls give the newest ${length} blocks of the node's chain`, async () => {
    const { blocks } = chain
    const headAt = (i: number) => ({
      ...blocks[0],
      ...blocks[i],
      timestamp: 0,
      parentHash: blocks[i + 1]?.hash,
    })
    let made = 0
    const request = async (_: string, [number]: readonly unknown[]) => {
      made++
      return { result: { ...headAt(blocks[0].number - Number(number)), number, timestamp: '0x0' } }
    }
    const found = await recentBlocks({ request } as never, headAt(0), chainAt(100).blocks)
    assert.deepEqual([found, made], [blocks.slice(0, length), calls])
    const out = new LinkWriter()
    writeClientChain(out, { ...chain, blocks: found })
    assert.deepEqual(readClientChain(new LinkReader(out.done())), { ...chain, blocks: found })
  })
