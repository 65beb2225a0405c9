/** Snapshots that read only what has changed, their full checks, and runs that continue after a kill. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { silent } from '#base/io/logger.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { KEYS } from '#replica/state-sync/testing/changing-chain.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { prune } from '#cluster/snapshot/repository/prune.ts'
import { readUnfinished } from '#cluster/snapshot/repository/unfinished.ts'
import { verifySnapshot } from '#cluster/snapshot/repository/verify.ts'
import { restoreIfNeeded, restoreStore } from '#cluster/snapshot/restore/restore.ts'
import { FIRST_KEY, fractionBelow } from '#store/base-state/entries.ts'
import { allBlobsOf, chunkName, isChecked, type Manifest, manifestName } from '#store/chunks/manifest.ts'
import { Prover } from '#store/chunks/state-root.ts'
import { u32 } from '#store/codec/bytes.ts'
import { replaceParts } from '#store/parts.ts'
import { Killed } from '#store/testing/kill-after.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { allRows, attachedCluster, WEEK_MS } from './attached-store.ts'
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
  const counts = { unchecked: 0, checked: 0, merged: 0 }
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
      assert.ok(isChecked(snapshot) || snapshot.layers[0]?.[0]?.hash === last.layers[0]?.[0]?.hash)
      counts[isChecked(snapshot) ? 'checked' : 'unchecked']++
      if (!isChecked(snapshot) && snapshot.layers.length <= last.layers.length) counts.merged++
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

test('a snapshot without the full check downloads no chunk of the base', async (t) => {
  const { cluster, replica } = await oneReplica()
  const gets = [cluster.objects, replica.local.objects].map((objects) => t.mock.method(objects, 'get').mock)
  const snapshot = await replica.take()
  const read = gets.flatMap(({ calls }) => calls.map((call) => call.arguments[0]))
  const wasRead = snapshot.layers.map(
    (run) => run.filter(({ hash }) => read.includes(chunkName(hash))).length,
  )
  assert.deepEqual(
    [snapshot.checkedAtMs, wasRead],
    [cluster.first.takenAtMs, [0, snapshot.layers[1]?.length]],
  )
})

test('code that arrives while a snapshot is written does not cause the full check', async () => {
  const { replica } = await oneReplica()
  let count = 0
  const addCode = async (): Promise<void> => {
    const code = u32(count++)
    replica.kv.write((tx) => replaceParts(tx, 'code', keccak256(code), code))
  }
  assert.ok(!isChecked(await replica.take({ step: addCode })))
})

/** Takes a snapshot without the full check, and rebases the replica onto it. */
async function addUnchecked({ take, rebase }: Replica): Promise<void> {
  const snapshot = await take()
  assert.ok(!isChecked(snapshot))
  await rebase(snapshot)
}

const NEEDS_CHECK: Record<string, (cluster: Cluster, replica: Replica) => Promise<Manifest>> = {
  'the last check is a week old': ({ time }, { take }) => ((time.wallMs += WEEK_MS), take()),
  'the last check is far in the future': ({ time }, { take }) => ((time.wallMs -= 2 * WEEK_MS), take()),
  'the state is small and no interval is set': (_, { take }) => take({}, { checkEveryMs: undefined }),
  'it includes the trie': (_, { take }) => take({}, { trie: true }),
  'the replica is based on an older snapshot': (_, { take }) => take().then(() => take()),
  'a block was not proven': ({ grow }, { take }) => (grow('receipts'), grow(), take()),
  'a gap was healed': ({ grow }, { take }) => (grow('healing'), grow('healed'), take()),
  'the replica was repaired': (_, { store, take }) => {
    for (const verdict of ['wrongRows', 'trusted'] as const)
      store.commit((writer) => writer.repair({ verdict }))
    return take()
  },
  'the layers are merged into a new base': async ({ grow }, { take }) => {
    for (let i = 0; i < 100; i++) grow()
    const snapshot = await take()
    assert.equal(snapshot.layers.length, 1)
    return snapshot
  },
  'the repository has lost a chunk': async ({ objects, first }, { take }) => {
    await objects.remove(chunkName(first.layers[0]?.[0]?.hash ?? ''))
    return take()
  },
  'the last checked snapshot has been deleted': async ({ objects, first }, replica) => {
    await addUnchecked(replica)
    await objects.remove(manifestName(first.id))
    return replica.take()
  },
  'the last checked snapshot has lost a chunk of its own': async ({ objects, first }, replica) => {
    await addUnchecked(replica)
    await objects.remove(chunkName(first.joinPoint.hash))
    return replica.take()
  },
  'the last checked snapshot cannot start a master': (_, { take }) =>
    take({ checkpointAt: async () => Uint8Array.of(1) }),
  'the new layer is not read back as it was written': ({ repository }, { take }) => {
    const skipping = repository.skipping.bind(repository)
    repository.skipping = (isStored) => {
      const target = skipping(isStored)
      const rows = repository.rows.bind(repository)
      let reads = 0
      target.rows = (run) => rows(reads++ === 0 ? run.slice(1) : run)
      return target
    }
    return take()
  },
}
for (const [reason, take] of Object.entries(NEEDS_CHECK))
  test(`a snapshot has the full check if ${reason}`, async () => {
    const { cluster, replica } = await oneReplica()
    const snapshot = await take(cluster, replica)
    assert.ok(isChecked(snapshot))
    await verify(snapshot, cluster)
  })

test('the first snapshot of a state that was copied from a peer has the full check', async () => {
  assert.ok(isChecked(await (await oneReplica('copy')).replica.take()))
})

test('prune keeps the newest checked snapshot and all later ones', async () => {
  const { cluster, replica } = await oneReplica()
  const taken: Manifest[] = []
  for (const checkEveryMs of [WEEK_MS, 0, WEEK_MS]) {
    taken.unshift(await replica.take({}, { checkEveryMs }))
    await replica.rebase(taken[0] as Manifest)
  }
  await prune(cluster.repository, { keep: 1 }, lock)
  assert.deepEqual(taken.map(isChecked), [false, true, false])
  assert.deepEqual((await cluster.repository.list()).found, taken.slice(0, 2))
})

/** Gives a store a slot that no block has written. */
function addWrongSlot({ kv }: Replica): void {
  const account = keccak256(KEYS[0]?.address as Uint8Array)
  kv.write((tx) => tx.put('storage', Uint8Array.of(...account, ...FIRST_KEY), Uint8Array.of(1)))
}

test('a failed check withdraws the unchecked snapshots only if they are wrong, and a good replica recovers', async () => {
  for (const isLayerWrong of [false, true]) {
    const cluster = await attachedCluster(1)
    const bad = await cluster.addReplica()
    const good = await cluster.addReplica()
    cluster.grow()
    if (isLayerWrong) addWrongSlot(bad)
    const unchecked = await bad.take()
    await bad.rebase(unchecked)
    if (!isLayerWrong) addWrongSlot(bad)
    const message = isLayerWrong
      ? /1 since the last full check were withdrawn: rebuild/
      : /store .* is wrong: rebuild/
    await assert.rejects(bad.take({}, { checkEveryMs: 0 }), { code: 'snapshot/unproven', message })
    const restored: Manifest[] = []
    await restoreIfNeeded(
      { cursor: undefined, needs: 'state', restore: async (one) => void restored.push(one) },
      {
        feed: cluster.feed.log,
        repository: bad.local.repository.withFallback(cluster.repository),
        log: silent,
      },
    )
    assert.deepEqual(restored, [isLayerWrong ? cluster.first : unchecked])
    await assert.rejects(bad.take({}, { checkEveryMs: 0 }), { code: 'snapshot/unproven' })
    const recovered = await good.take({}, { checkEveryMs: 0 })
    if (!isLayerWrong) continue
    await bad.rebase(recovered)
    await verify(await bad.take(), cluster)
    const { repository: base } = bad.local
    await restoreStore(
      cluster.first,
      { trie: false },
      { kv: memoryKeyValue(), repository: cluster.repository, base, compress: stored, step },
    )
    assert.deepEqual((await base.list()).found, [recovered, cluster.first])
  }
})

test('a replica that has failed the check publishes nothing, even after another has passed it', async () => {
  const cluster = await attachedCluster(1)
  const bad = await cluster.addReplica()
  const good = await cluster.addReplica()
  cluster.grow()
  addWrongSlot(bad)
  cluster.time.wallMs += WEEK_MS
  await assert.rejects(bad.take(), { code: 'snapshot/unproven' })
  await bad.rebase(await good.take())
  await assert.rejects(bad.take(), { code: 'snapshot/unproven' })
  cluster.time.wallMs += WEEK_MS
  await good.rebase(await good.take())
  await addUnchecked(good)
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
          .take({ step: slowStep }, { checkEveryMs: 0 })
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
  await assert.rejects(replica.take({ step: killLate }, { checkEveryMs: 0 }), Killed)
  await assert.rejects(replica.take(), { code: 'snapshot/unproven' })
  assert.equal(await readUnfinished(cluster.repository), undefined)
})
