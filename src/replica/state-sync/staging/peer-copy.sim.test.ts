/**
 * Copies the state from replicas in virtual time, some of which have a wrong value. After every block, each key of the
 * new replica must be either missing or correct.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { compareBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { type Entry, FIRST_KEY, keyOf, NO_SLOT, nextHash } from '#store/base-state/entries.ts'
import { pack } from '#store/base-state/packs.ts'
import { readStagedMarker, stagedBytes } from '#store/base-state/staged-state.ts'
import { putSyncMarker, readSyncMarker } from '#store/base-state/sync-marker.ts'
import { decodeRange } from '#store/base-state/synced-state.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { withView } from '#store/store.ts'
import { rewriteCopy } from '#replica/state-sync/testing/rewrite-copy.ts'
import { Replica, World } from '#replica/state-sync/testing/world.ts'

const isSlot = ({ slot }: Entry): boolean => slot.length > 0
const isAccount = (entry: Entry): boolean => !isSlot(entry)
const flipped = (entry: Entry): Entry => ({
  ...entry,
  value: entry.value.with(-1, Number(entry.value.at(-1)) ^ 0x40),
})

/** Returns a function that replaces the first entry that matches. */
const replacing =
  (matches: (entry: Entry) => boolean, replace: (entry: Entry) => Entry[]) =>
  (server: Replica): void =>
    rewriteCopy(server.copy, (entries) => {
      const at = entries.findIndex(matches)
      assert.ok(at >= 0)
      return entries.toSpliced(at, 1, ...replace(entries[at] as Entry))
    })

const PLANTED: Record<string, (server: Replica) => void> = {
  'a wrong balance': replacing(isAccount, (entry) => [flipped(entry)]),
  'a wrong slot': replacing(isSlot, (entry) => [flipped(entry)]),
  'a wrong code hash': replacing(
    (entry) => isAccount(entry) && codeHashIn(entry.value) !== undefined,
    (entry) => [{ ...entry, value: entry.value.with(5, Number(entry.value[5]) ^ 1) }],
  ),
  'an account that cannot be decoded': replacing(isAccount, (entry) => [
    { ...entry, value: Uint8Array.of(0x0f) },
  ]),
  'a missing account': replacing(isAccount, () => []),
  'a missing slot': replacing(isSlot, () => []),
  'an extra account': replacing(isAccount, (entry) => [
    entry,
    { account: nextHash(entry.account), slot: NO_SLOT, value: entry.value },
  ]),
  'an extra slot': replacing(isSlot, (entry) => [entry, { ...entry, slot: nextHash(entry.slot) }]),
  'wrong code': ({ copy }) =>
    copy.write((tx) => {
      const { key, value } = tx.seek('code', Uint8Array.of(0)) ?? assert.fail()
      tx.put('code', key.slice(), value.with(-1, 8))
    }),
}

/** Creates a complete replica on a chain that stands still, so that no block overwrites a planted value. */
async function completeReplica(world: World): Promise<Replica> {
  const replica = new Replica(world).start()
  while (!replica.isWhole()) await world.clock.advance(5_000)
  replica.stop()
  world.replicas.delete(replica)
  return replica
}

/** Makes a replica respond with ranges of a few entries, so that a copy takes many of them. */
function inSmallRanges(server: Replica, onRange = (_from: Uint8Array): void => {}): Pick<Replica, 'request'> {
  const request = async (name: 'range', wanted: { from: Uint8Array }) => {
    const response = await server.request(name, wanted)
    if (name !== 'range') return response

    onRange(wanted.from)
    const { entries } = decodeRange(response, wanted.from)
    const packs: number[] = []
    pack(entries.slice(0, 8), (bytes) => packs.push(...bytes))
    return { ...response, packs: Uint8Array.from(packs), to: entries[8] ? keyOf(entries[8]) : response.to }
  }
  return { request: request as Replica['request'] }
}

const isVerified = ({ store }: Replica): boolean => withView(store, (view) => view.isVerified())
const stagedOf = ({ copy }: Replica) => reading(copy, readStagedMarker)

for (const [name, plant] of Object.entries(PLANTED))
  test(`${name} in a peer's state is never served or handed on, and another peer is used`, async () => {
    const world = new World(0)
    const wrong = await completeReplica(world)
    const right = await completeReplica(world)
    plant(wrong)

    const replica = new Replica(world)
    replica.preferred = [replica.member('wrong', wrong)]
    replica.start(right)
    const follower = new Replica(world).start(replica)
    for (let step = 0; step < 60; step++) {
      await world.clock.advance(250)
      if (replica.accused.length === 0) assert.deepEqual([replica.share(), follower.share()], [0, 0])
      world.compareAll()
    }

    await world.untilSynced()
    assert.deepEqual([replica.accused, follower.accused], [['wrong'], []])
    assert.deepEqual([isVerified(replica), isVerified(follower)], [true, true])
  })

for (const [name, alter] of Object.entries({
  wrong: (value: Uint8Array) => (value.length > 0 ? value.with(-1, 0x55) : value),
  truncated: (value: Uint8Array) => value.slice(0, 1),
}))
  test(`${name} values among a peer's own rows are dropped with the copy`, async () => {
    const world = new World(0)
    const peer = await completeReplica(world)
    world.replicas.add(peer)
    await world.blocks(20)

    const lying = (async (name: 'rows', wanted: { from: Uint8Array }) => {
      const response = await peer.request(name, wanted)
      if (name !== 'rows') return response
      return { ...response, rows: response.rows.map((row) => ({ ...row, value: alter(row.value) })) }
    }) as Replica['request']
    const replica = new Replica(world)
    replica.follow()
    replica.preferred = [replica.member('wrong', { request: lying })]
    replica.start(peer)

    await world.untilSynced()
    assert.deepEqual(replica.accused, ['wrong'])
  })

test('a peer that stays wrong is copied at growing intervals, and again once it is repaired', async () => {
  const world = new World(0)
  const peer = await completeReplica(world)
  PLANTED['a wrong slot']?.(peer)

  const replica = new Replica(world).start(peer)
  await world.clock.advance(600_000)
  assert.deepEqual([replica.accused.length, replica.share(), stagedBytes(replica.copy)], [4, 0, 0])

  PLANTED['a wrong slot']?.(peer)
  await world.clock.advance(400_000)
  assert.deepEqual([replica.accused.length, isVerified(replica)], [4, true])
})

test('a mismatch accuses every peer that has contributed, also before a restart', async () => {
  const world = new World(0)
  const wrong = await completeReplica(world)
  const right = await completeReplica(world)
  PLANTED['a wrong balance']?.(wrong)

  const replica = new Replica(world)
  replica.preferred = [replica.member('wrong', inSmallRanges(wrong))]
  replica.start(right)
  while (stagedOf(replica).readAt === undefined) await world.clock.advance(10)
  replica.preferred = []
  replica.start(right)

  await world.clock.advance(200_000)
  assert.deepEqual([replica.accused, isVerified(replica)], [['wrong', 'a member'], true])
})

test('a copy from the node that follows a mismatch is left to a root check', async () => {
  const world = new World(0)
  const wrong = await completeReplica(world)
  assert.ok(isVerified(wrong), 'proofs verify a copy')
  PLANTED['a wrong balance']?.(wrong)

  const replica = new Replica(world)
  replica.preferred = [replica.member('wrong', wrong)]
  replica.start()
  await world.clock.advance(200_000)
  assert.deepEqual([replica.isWhole(), isVerified(replica)], [true, false])
})

test('the check resumes after a restart in any phase, without the peer and with rising progress', async () => {
  const world = new World(0)
  const peer = await completeReplica(world)
  const requested: Uint8Array[] = []

  // Kill the syncer after each write, by failing the next one.
  const replica = new Replica(world)
  const { write } = replica.copy
  const phases = new Set<string | undefined>()
  let permille = 0
  let writesLeft = 0
  replica.copy.write = (...args) => {
    if (stagedOf(replica).check !== undefined && writesLeft-- <= 0)
      throw new Fault('store/disk-low', 'killed')
    return write(...args)
  }
  world.node.capabilities = []
  replica.preferred = [
    replica.member(
      'peer',
      inSmallRanges(peer, (from) => requested.push(from)),
    ),
  ]
  replica.start()
  while (stagedOf(replica).check === undefined) await world.clock.advance(100)

  replica.preferred = []
  for (let restarts = 0; !replica.isWhole(); restarts++) {
    assert.ok(restarts < 20)
    phases.add(stagedOf(replica).check?.phase)
    writesLeft = phases.has('verified') ? 9 : 1
    replica.start()
    await world.clock.advance(100)

    const shown = replica.status.stagedProgress()?.permille ?? 1_000
    assert.ok(shown >= permille && shown >= 300)
    permille = shown
  }

  assert.deepEqual([...phases], ['overlay', 'hashing', 'verified'])
  assert.equal(requested.filter((from) => compareBytes(from, FIRST_KEY) === 0).length, 1)
  assert.deepEqual([isVerified(replica), permille, replica.status.pinnedFrom()], [true, 1_000, Infinity])
})

test('the node continues the copy of a peer that is lost', async () => {
  const world = new World(0)
  const peer = await completeReplica(world)
  const replica = new Replica(world)
  let ranges = 0
  const dying = inSmallRanges(peer, () => {
    if (++ranges > 6) throw new Fault('net/lost', 'the replica has stopped')
  })
  replica.preferred = [replica.member('peer', dying)]
  replica.start()

  let reached = FIRST_KEY
  await world.untilSynced(() => {
    assert.ok(compareBytes(stagedOf(replica).next, reached) >= 0, 'no range is copied twice')
    reached = stagedOf(replica).next
  })
  assert.ok(ranges > 6 && isVerified(replica))
})

test('a copy that an earlier release began without a check is served, and stays unverified', async () => {
  const world = new World(0)
  const peer = await completeReplica(world)
  const replica = new Replica(world).start()
  while (!replica.share()) await world.clock.advance(10)
  replica.copy.write((tx) =>
    putSyncMarker(tx, { ...(readSyncMarker(tx) ?? assert.fail()), isVerified: false }),
  )

  replica.start(peer)
  await world.untilSynced()
  assert.equal(isVerified(replica), false)
})
