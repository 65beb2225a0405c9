import assert from 'node:assert/strict'
import test from 'node:test'
import fc from 'fast-check'
import { Room } from './room.ts'

function fill(room: Room, client: number): number {
  let taken = 0
  for (; room.admits(client); taken++) room.enter(client)
  return taken
}

test('FairShareQuota gives each greedy caller four fifths of the free capacity until none is left', () => {
  const room = new Room(125)
  assert.deepEqual(
    [1, 2, 3, 4, 5].map((client) => fill(room, client)),
    [100, 20, 4, 1, 0],
  )
})

test('FairShareQuota converges to equal shares for two greedy callers', () => {
  const room = new Room(90)
  const held = [fill(room, 0), fill(room, 1)]
  for (let turn = 0; turn < 200; turn++) {
    const client = turn % 2
    room.leave(client)
    held[client] = (held[client] as number) - 1 + fill(room, client)
  }
  assert.ok(Math.abs((held[0] as number) - (held[1] as number)) <= 4, `${held}`)
})

test('FairShareQuota never exceeds its capacity and recovers all of it on release', () => {
  const wishes = fc.array(fc.tuple(fc.nat(5), fc.integer({ min: 1, max: 60 })))
  fc.assert(
    fc.property(wishes, (all) => {
      const room = new Room(100)
      const inside: typeof all = []
      for (const wish of all) {
        if (!room.admits(...wish)) continue
        room.enter(...wish)
        inside.push(wish)
      }
      assert.ok(inside.reduce((sum, [, amount]) => sum + amount, 0) <= 100)
      for (const wish of inside) room.leave(...wish)
      assert.equal(fill(room, 0), 80)
    }),
  )
})
