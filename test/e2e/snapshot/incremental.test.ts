/** Snapshots that add a layer to the previous one, their full checks, and runs that continue after a kill. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { KEYS } from '#replica/state-sync/testing/changing-chain.ts'
import type { Row, WriteTx } from '#base/io/storage/key-value.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { prune } from '#cluster/snapshot/repository/prune.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { readUnfinished } from '#cluster/snapshot/repository/unfinished.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import { restoreIfNeeded, restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createStateHasher } from '#replica/state-sync/repair/hash-state.ts'
import { runRootChecks } from '#replica/state-sync/repair/root-check.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'
import { rewriteCopy } from '#replica/state-sync/testing/rewrite-copy.ts'
import { type Entry, FIRST_KEY, fractionBelow, nextHash } from '#store/base-state/entries.ts'
import { readRange } from '#store/base-state/synced-state.ts'
import { allBlobsOf, chunkName, isChecked, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import { Prover } from '#store/chunks/state-root.ts'
import { codeHashIn } from '#store/rows/rows.ts'
import { withView } from '#store/store.ts'
import { removeParts, replaceParts } from '#store/parts.ts'
import { Killed } from '#store/testing/kill-after.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { allRows, attachedCluster } from './attached-store.ts'
import { liveStore, lock, step } from './live-store.ts'

type Cluster = Awaited<ReturnType<typeof attachedCluster>>
type Replica = Awaited<ReturnType<Cluster['addReplica']>>

const verify = (snapshot: Manifest, { repository }: Pick<Cluster, 'repository'>) =>
  verifySnapshot(snapshot, { repository, compress: stored, step })

async function oneReplica(source?: 'copy') {
  const cluster = await attachedCluster(1)
  const replica = await cluster.addReplica(source)
  cluster.grow()
  return { cluster, replica }
}

test('every snapshot has the state root of its block, whichever replica takes it and whatever it is based on', async () => {
  const counts = { layered: 0, newBase: 0, merged: 0 }
  for (let seed = 1; seed <= 8; seed++) {
    const prng = createPrng(seed)
    const cluster = await attachedCluster(seed, seed % 2 === 0 ? 0.01 : 0)
    const replicas = [
      await cluster.addReplica(),
      await cluster.addReplica(),
      await cluster.addReplica('copy'),
    ]
    let last = cluster.first
    for (let round = 0; round < 12; round++) {
      for (let left = prng.between(1, 4); left > 0; left--) (prng.chance(0.3) ? cluster.undo : cluster.grow)()
      cluster.grow()
      const warnings: string[] = []
      const log = { ...silent, warn: (message: string) => void warnings.push(message) }
      const snapshot = await prng.pick(replicas).take({ log })
      await assert.doesNotReject(verify(snapshot, cluster), `seed ${seed}`)
      assert.deepEqual(warnings, [])
      assert.ok(isChecked(snapshot))
      const isLayered = snapshot.layers[0]?.[0]?.hash === last.layers[0]?.[0]?.hash
      counts[isLayered ? 'layered' : 'newBase']++
      if (isLayered && snapshot.layers.length <= last.layers.length) counts.merged++
      for (const { rebase } of replicas)
        if (prng.chance(0.9)) await rebase(snapshot, () => prng.chance(0.998))
      last = snapshot
    }
  }
  assert.ok(
    Object.values(counts).every((count) => count >= 5),
    JSON.stringify(counts),
  )
})

/** Gives a store a slot that no block has written. */
function addWrongSlot({ kv }: Replica): void {
  kv.write((tx) => tx.put('storage', WRONG_SLOT.key, WRONG_SLOT.value))
}
const WRONG_SLOT = {
  key: Uint8Array.of(...keccak256(KEYS[0]?.address as Uint8Array), ...FIRST_KEY),
  value: Uint8Array.of(1),
}

/** Returns a function that replaces every entry that matches in a replica's copy, because blocks overwrite some. */
const replacing =
  (matches: (entry: Entry) => boolean, replace: (entry: Entry) => Entry[]) =>
  ({ copy }: Replica): void =>
    rewriteCopy(copy, (entries) => entries.flatMap((entry) => (matches(entry) ? replace(entry) : entry)))
const isSlot = ({ slot }: Entry): boolean => slot.length > 0
const isAccount = (entry: Entry): boolean => !isSlot(entry)
const flipped = (entry: Entry): Entry[] => [
  { ...entry, value: entry.value.with(-1, Number(entry.value.at(-1)) ^ 0x40) },
]
const withCode = (change: (tx: WriteTx, hash: Uint8Array) => void) => (replica: Replica) => {
  const { entries } = readRange(replica.copy, { from: FIRST_KEY, packsMax: 100 })
  const hashes = entries.filter(isAccount).flatMap(({ value }) => codeHashIn(value) ?? [])
  for (const kv of [replica.copy, replica.kv]) kv.write((tx) => hashes.forEach((hash) => change(tx, hash)))
}

const PLANTED: Record<string, (replica: Replica) => void> = {
  'a wrong balance': replacing(isAccount, flipped),
  'a wrong slot': replacing(isSlot, flipped),
  'a missing account': replacing(
    (entry) => isAccount(entry) && !codeHashIn(entry.value),
    () => [],
  ),
  'a missing slot': replacing(isSlot, () => []),
  'an extra account': replacing(isAccount, (entry) => [
    entry,
    { ...entry, account: nextHash(entry.account) },
  ]),
  'an extra slot': addWrongSlot,
  'wrong code': withCode((tx, hash) => replaceParts(tx, 'code', hash, Uint8Array.of(1))),
  'missing code': withCode((tx, hash) => removeParts(tx, 'code', hash)),
}
for (const [name, plant] of Object.entries(PLANTED))
  test(`${name} in a snapshot's source is not published, and the source is accused`, async () => {
    const { cluster, replica } = await oneReplica('copy')
    plant(replica)

    await assert.rejects(replica.take(), { code: 'snapshot/unproven' })
    assert.deepEqual((await cluster.repository.list()).found, [cluster.first])
    assert.equal(replica.accusations.length, 1)
  })

test('a wrong row in a layer of changes is not published, however recent the last check is', async () => {
  const cluster = await attachedCluster(1)
  const bad = await cluster.addReplica()
  const good = await cluster.addReplica()
  cluster.grow()
  addWrongSlot(bad)

  const last = await good.take()
  await bad.rebase(last)
  await assert.rejects(bad.take(), { code: 'snapshot/unproven', message: /store .* is wrong/ })
  assert.deepEqual((await cluster.repository.list()).found, [last, cluster.first])
  assert.deepEqual([bad.accusations.length, good.accusations.length], [1, 0])
})

/** Replaces a snapshot with one that has had no full check, as release 0.4.0 published them. */
async function asUnchecked(
  { id, ...draft }: Manifest,
  { repository, objects }: Cluster,
  extra: Row[] = [],
): Promise<Manifest> {
  await objects.remove(manifestName(id))
  const layers =
    extra.length > 0 ? [...draft.layers, await repository.writeRun([extra], 'filters')] : draft.layers
  return repository.publish({ ...draft, layers, checkedAtMs: 1 })
}
const isVerified = ({ store }: Replica): boolean => withView(store, (view) => view.isVerified())

test('a replica on an unchecked snapshot is verified only by a later one, and none rebases onto it', async () => {
  const cluster = await attachedCluster(1)
  const verified = await cluster.addReplica()
  const unverified = await cluster.addReplica('snapshot', await asUnchecked(cluster.first, cluster))
  unverified.store.commit((writer) => writer.repair({ unchecked: undefined })) // as 0.4.0 has restored it
  cluster.grow()
  assert.deepEqual([isVerified(verified), isVerified(unverified)], [true, false])

  await verified.rebase(await asUnchecked(await verified.take(), cluster))
  assert.equal(
    withView(verified.store, (view) => view.baseMarker()?.id),
    cluster.first.id,
  )

  await unverified.rebase(await verified.take())
  assert.ok(isVerified(unverified))
})

/** Returns the snapshot that a process with an empty data directory restores. */
async function chosenFrom(repository: Repository, { feed }: Cluster): Promise<Manifest | undefined> {
  let chosen: Manifest | undefined
  await restoreIfNeeded(
    { cursor: undefined, needs: 'state', restore: async (one) => void (chosen = one) },
    { feed: feed.log, repository, log: silent },
  )
  return chosen
}

test('a new replica restores a checked snapshot instead of a newer one that has had no check', async () => {
  const { cluster, replica } = await oneReplica()
  const unchecked = await asUnchecked(await replica.take(), cluster)
  assert.deepEqual(await chosenFrom(cluster.repository, cluster), cluster.first)

  await cluster.objects.remove(manifestName(cluster.first.id))
  assert.deepEqual(await chosenFrom(cluster.repository, cluster), unchecked)
})

const servesState = ({ store }: Replica): boolean => withView(store, (view) => isTrusted(view.repairMarker()))

/** Runs a replica's root checks while the chain grows by some blocks. */
async function checkRoot({ store }: Replica, cluster: Cluster): Promise<void> {
  const clock = createVirtualClock()
  const stopped = new AbortController()
  const hash = createStateHasher(store)
  const running = runRootChecks(
    { weekOffsetMs: clock.wallMs() },
    {
      store,
      commit: (change) => store.commit(change) > 0,
      canWrite: () => true,
      hold() {},
      accusation: { read: () => undefined, clear() {} },
      openHasher: () => ({ step: async (pass) => hash(pass), close: async () => {} }),
      sharedStatus: { conditions: () => [], baseProgress: () => undefined },
      clock,
      meter: createMeterRegistry(),
      log: silent,
    },
    stopped.signal,
  )

  for (let blocks = 0; blocks < 10; blocks++) {
    cluster.grow()
    await clock.advance(1_000)
  }
  stopped.abort()
  await assert.rejects(running, { name: 'AbortError' })
}

test('the state of an unchecked snapshot is served only after a root check, that of a checked one at once', async () => {
  const cluster = await attachedCluster(1)
  const onChecked = await cluster.addReplica()
  const onUnchecked = await cluster.addReplica('snapshot', await asUnchecked(cluster.first, cluster))
  assert.deepEqual([servesState(onChecked), servesState(onUnchecked)], [true, false])

  await checkRoot(onUnchecked, cluster)
  assert.deepEqual([servesState(onUnchecked), isVerified(onUnchecked)], [true, true])
})

test('a replica on a wrong snapshot serves none of it, and gives it up without waiting for a newer one', async () => {
  const cluster = await attachedCluster(1)
  const good = await cluster.addReplica()
  const bad = await cluster.addReplica('snapshot', await asUnchecked(cluster.first, cluster, [WRONG_SLOT]))

  // Without a base snapshot, state sync copies the state from any source.
  await checkRoot(bad, cluster)
  assert.deepEqual([servesState(bad), withView(bad.store, (view) => view.baseMarker())], [false, undefined])

  // A newer snapshot repairs it too.
  await bad.rebase(await good.take())
  await checkRoot(bad, cluster)
  assert.deepEqual([servesState(bad), isVerified(bad)], [true, true])
})

test('prune keeps the newest checked snapshot and all later ones', async () => {
  const { cluster, replica } = await oneReplica()
  const older = await asUnchecked(await replica.take(), cluster)
  const checked = await replica.take()
  const newer = await asUnchecked(await replica.take(), cluster)
  assert.deepEqual((await cluster.repository.list()).found, [newer, checked, older, cluster.first])

  await prune(cluster.repository, { keep: 1 }, lock)
  assert.deepEqual((await cluster.repository.list()).found, [newer, checked])
})

test('a failed check withdraws the unchecked snapshots only if they are wrong, and a good replica recovers', async () => {
  for (const isLayerWrong of [false, true]) {
    const cluster = await attachedCluster(1)
    const bad = await cluster.addReplica()
    const good = await cluster.addReplica()
    cluster.grow()
    const unchecked = await asUnchecked(await good.take(), cluster, isLayerWrong ? [WRONG_SLOT] : [])
    await bad.local.repository.publish(unchecked)
    addWrongSlot(bad)

    const message = isLayerWrong ? /1 since the last full check were withdrawn/ : /store .* is wrong/
    await assert.rejects(bad.take(), { code: 'snapshot/unproven', message })
    const { found } = await bad.local.repository.withFallback(cluster.repository).list()
    assert.deepEqual(found, isLayerWrong ? [cluster.first] : [unchecked, cluster.first])
    await verify(await good.take(), cluster)
    if (!isLayerWrong) continue

    const { repository: base } = bad.local
    await restoreStore(
      cluster.first,
      { trie: false },
      { kv: memoryKeyValue(), repository: cluster.repository, base, compress: stored, step },
    )
    assert.deepEqual((await base.list()).found, [cluster.first])
  }
})

test('a prover that is saved and restored after every row computes the same root', async () => {
  const { take, repository } = await liveStore(1)
  const snapshot = await take()
  const expected = await verify(snapshot, { repository })
  let prover = new Prover(snapshot)
  for (let isDone = false; !isDone;) {
    const [row] = await allRows(repository.state(snapshot.layers, prover.after))
    function* oneRow() {
      yield row ? [row] : []
      if (row) throw new Killed()
    }
    isDone = await prover
      .prove(oneRow())
      .then(Boolean, (error) => (assert.ok(error instanceof Killed), false))
    prover = new Prover(snapshot, JSON.parse(JSON.stringify(prover.save())))
  }
  assert.deepEqual(await prover.prove([]), expected)
})

for (const [what, source, hasPrevious] of [
  ['a first snapshot of a copy', 'copy', false],
  ['a new base', 'snapshot', false],
  ['a full check', 'snapshot', true],
] as const)
  test(`${what} is finished by runs that are all killed early, with blocks and prunes in between`, async () => {
    const kinds = new Set<string | undefined>()
    for (let seed = 1; seed <= 8; seed++) {
      const prng = createPrng(seed)
      const cluster = await attachedCluster(seed, seed % 4 === 0 ? 0.01 : 0)
      const { repository, objects, time } = cluster
      const replicas = [await cluster.addReplica(source), await cluster.addReplica(source)]
      if (!hasPrevious) await objects.remove(manifestName(cluster.first.id))
      let snapshot: Manifest | undefined
      for (let runs = 0; snapshot === undefined; runs++) {
        assert.ok(runs < 60, `seed ${seed} makes no progress`)
        await prune(repository, { keep: 1 }, lock)
        kinds.add((await readUnfinished(repository))?.kind)
        cluster.grow()
        const end = prng.pick([new Killed(), new Fault('snapshot/stopped', 'interrupted')])
        let left = prng.between(1, 4)
        const slowStep = async (phase: string): Promise<void> => {
          time.nowMs += 600_000
          if (/base|the state$/.test(phase) && left-- === 0) throw end
        }
        snapshot = await prng
          .pick(replicas)
          .take({ step: slowStep })
          .catch((error: unknown) => (error === end ? undefined : Promise.reject(error)))
      }
      assert.ok(isChecked(snapshot))
      await verify(snapshot, cluster)
      await prune(repository, { keep: 1 }, lock)
      const needed = [manifestName(snapshot.id), ...allBlobsOf(snapshot).map(({ hash }) => chunkName(hash))]
      assert.deepEqual(new Set(cluster.all.keys()), new Set(needed))
    }
    assert.deepEqual([kinds.has('base'), kinds.has('check')], [!hasPrevious, true])
  })

test('a check that is continued still finds a wrong row that it had already read', async () => {
  const { cluster, replica } = await oneReplica()
  addWrongSlot(replica)
  const killLate = async (phase: string, share: number): Promise<void> => {
    cluster.time.nowMs += 600_000
    if (phase === 'verifying the state' && share > fractionBelow(keccak256(KEYS[0]?.address as Uint8Array)))
      throw new Killed()
  }
  await assert.rejects(replica.take({ step: killLate }), Killed)
  await assert.rejects(replica.take(), { code: 'snapshot/unproven' })
  assert.equal(await readUnfinished(cluster.repository), undefined)
})
