import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeToCaller } from '#cluster/link/codec/link.ts'
import { createMoveSender } from './moves.ts'

test('MoveSender sends each head move once and in order, and nothing before start', () => {
  const sent: number[] = []
  let moves: HeadMove[] = []
  const teller = createMoveSender(
    {
      send(bytes) {
        const message = decodeToCaller(bytes as Uint8Array)
        assert(message.kind === 'headMoved')
        sent.push(message.position)
      },
    },
    { moves: () => moves },
  )
  const decide = (...positions: number[]): void => {
    moves = [...moves, ...positions.map((position) => ({ position, change: 'cut' as const }))].slice(-3)
    teller.flush()
  }
  decide(0, 4)
  assert.deepEqual(sent, [])
  teller.start()
  assert.deepEqual(sent, [0, 4], 'the port still has them')
  decide(7, 7) // one record can move the head twice
  teller.start()
  decide()
  decide(9)
  assert.deepEqual(sent, [0, 4, 7, 7, 9])
})
