import type { HeadChange, HeadMove } from '#ethereum/chain/block/head-move.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { createLineage } from './lineage.ts'

type Chain = readonly BlockRef[]

/**
 * The chain of each decided head, genesis first. Each step rewinds and then extends the chain, and may return
 * to an earlier head.
 */
const histories = fc
  .array(
    fc.record({
      back: fc.constantFrom(0, 0, 0, 1, 2, 5),
      forward: fc.nat(4),
      returnTo: fc.option(fc.nat(20), { freq: 8, nil: undefined }),
    }),
    { minLength: 2, maxLength: 20 },
  )
  .map((steps) => {
    let blocks = 0
    const chains: Chain[] = [[{ number: 7, hash: '0x0' as BlockHash }]]
    for (const { back, forward, returnTo } of steps) {
      const before = chains.at(-1) as Chain
      const chain = before.slice(0, Math.max(1, before.length - back))
      for (let i = 0; i < forward; i++)
        chain.push({ number: 7 + chain.length, hash: `0x${(++blocks).toString(16)}` as BlockHash })
      chains.push(returnTo === undefined ? chain : (chains[returnTo % chains.length] as Chain))
    }
    return chains
  })

/** Reference implementation: compares the two chains block by block. */
function changeOf(from: Chain, to: Chain): HeadChange {
  let shared = 0
  while (shared < from.length && from[shared]?.hash === to[shared]?.hash) shared++
  return {
    join: from[shared - 1] as BlockRef,
    removed: from.slice(shared).toReversed(),
    added: to.slice(shared),
  }
}

/**
 * Returns the moves that a replica reports if it reads `every` decisions at a time, starting at decision
 * `first`.
 */
function movesOf(chains: readonly Chain[], first: number, every: number): HeadMove[] {
  const moves: HeadMove[] = []
  for (let at = first; at + every < chains.length; at += every)
    moves.push({ position: at, change: changeOf(chains[at] as Chain, chains[at + every] as Chain) })
  return moves
}

const replicas = fc.array(fc.record({ first: fc.nat(10), every: fc.integer({ min: 1, max: 4 }) }), {
  maxLength: 4,
})

function headOf(chain: Chain | undefined): BlockRef {
  return chain?.at(-1) as BlockRef
}

test('Lineage.between returns the difference between any two chains, however replicas report the moves', async () => {
  await fc.assert(
    fc.property(histories, replicas, fc.nat(10), (chains, others, split) => {
      const lineage = createLineage(1_000)
      // Two replicas together report each decision once. The others start late and skip heads.
      const each = movesOf(chains, 0, 1)
      const reported = [
        each.slice(split),
        ...others.map(({ first, every }) => movesOf(chains, first, every)),
        each.slice(0, split),
      ]
      for (const moves of reported) for (const move of moves) lineage.addMove(move)
      for (const from of chains)
        for (const to of chains)
          assert.deepEqual(lineage.between(headOf(from), headOf(to)), changeOf(from, to))
    }),
  )
})

test('Lineage.between reports an unknown parent, never a wrong change, if moves are missed or evicted', async () => {
  let cuts = 0
  let known = 0
  await fc.assert(
    fc.property(histories, replicas, fc.integer({ min: 1, max: 30 }), (chains, some, blocksMax) => {
      const lineage = createLineage(blocksMax)
      for (const { first, every } of some)
        for (const move of movesOf(chains, first, every))
          lineage.addMove(move.position % 5 === 4 ? { ...move, change: 'cut' } : move)
      for (const from of chains)
        for (const to of chains) {
          let change = lineage.between(headOf(from), headOf(to))
          if ('parentless' in change) cuts++
          else if (from !== to) known++
          // Each requested header advances the search by one block.
          for (let reads = 0; 'parentless' in change; reads++) {
            assert.ok(reads <= from.length + to.length)
            const { number, hash } = change.parentless
            const chain = [from, to].find((one) => one[number - 7]?.hash === hash) as Chain
            lineage.addParent(hash, chain[number - 8] as BlockRef)
            if (blocksMax < from.length + to.length) break // the parent would be evicted again
            change = lineage.between(headOf(from), headOf(to))
          }
          if (!('parentless' in change)) assert.deepEqual(change, changeOf(from, to))
        }
    }),
  )
  assert.ok(cuts > 0 && known > 0)
})

test('Lineage.headAt returns the feed position that last made a block the head', () => {
  const lineage = createLineage(10)
  const [join, one, two, other] = ['0x0', '0x1', '0x2', '0x3'].map((hash, i) => ({
    number: [7, 8, 9, 8][i] as number,
    hash: hash as BlockHash,
  })) as [BlockRef, BlockRef, BlockRef, BlockRef]
  lineage.addMove({ position: 3, change: { join, removed: [], added: [one, two] }, isDirect: true })
  lineage.addMove({ position: 5, change: { join, removed: [two, one], added: [other] } })
  lineage.addMove({ position: 8, change: { join, removed: [other], added: [one, two] }, isDirect: true })
  lineage.addMove({ position: 3, change: { join, removed: [], added: [one, two] }, isDirect: true })
  assert.deepEqual(
    [one, two, other].map(({ hash }) => lineage.headAt(hash)),
    [undefined, 8, 5],
  )
  lineage.addMove({ position: 9, change: { join, removed: [other], added: [one, two] } })
  assert.equal(lineage.headAt(one.hash), 9, 'each block of a move that is not direct may have been a head')
})
