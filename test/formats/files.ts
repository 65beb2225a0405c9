/** Samples of the small files, which share the version of their checksum line. */
import assert from 'node:assert/strict'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as v from 'valibot'
import { acceptedName, saveAccepted } from '#service/cluster-file/accepted.ts'
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { loadOrCreateNodeKey } from '#ethereum/devp2p/rlpx/node-key.ts'
import { type HardState, openHardState } from '#gateway/group/hard-state.ts'
import { DurableHead } from '#gateway/head/durable-head.ts'
import { silent } from '#base/io/logger.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { lockFile, lockHolderPid } from '#base/io/node/disk/directory-lock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { readCheckedFile } from '#base/io/node/disk/small-file.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createPrng } from '#base/lib/prng.ts'
import { resolveId } from '#service/runtime/datadir/member-id.ts'
import { openControlCache } from '#service/control/open.ts'
import { type CachedGossip, openMemberCache } from '#service/gossip/member-cache.ts'
import { readRetention, type Retention, writeRetention } from '#service/retention/retention.ts'
import { holdReplica, readHold } from '#service/snapshot/hold.ts'
import { openFindingSets } from '#master/forwarding/stored-findings.ts'
import { openScope } from '#base/lib/scope.ts'
import { GROUP_HEAD, PEER, TRANSFER } from './gateway.ts'
import { assertSame, constantOf, files, type Format, hashOf } from './sample.ts'

export function diskDeps(dir: string) {
  return { disk: createDisk(dir), checksum, clock: createVirtualClock(), random: createPrng(1), log: silent }
}

const HARD_STATE: Required<Omit<HardState, 'transferred'>> = {
  term: 1,
  claim: { term: 2, revision: 3 },
  withdrawn: PEER.id,
  peers: [PEER],
  lead: TRANSFER,
}
const hardStateSample = (name: string, state: HardState) =>
  files(name, {
    rows: ['gateway `hard-state`, `withdrawal`'],
    write: async (dir) => (await openHardState('store', diskDeps(dir))).save?.(state),
    async check(dir) {
      const { restored, incarnation } = await openHardState('store', diskDeps(dir))
      assertSame([restored, incarnation.split('.')[1]], [state, '2'])
    },
  })
const hardState = hardStateSample('hardState', HARD_STATE)
const hardStateAfterTransfer = hardStateSample('hardStateAfterTransfer', {
  ...HARD_STATE,
  transferred: { term: 1.5, holder: PEER, voters: [PEER] },
})

const servedHead = files('servedHead', {
  rows: ['gateway `served-head.0`, `served-head.1`'],
  write: async (dir, scope) =>
    (await DurableHead.open({ ...diskDeps(dir), scope })).save(GROUP_HEAD, () => {}),
  check: async (dir, scope) =>
    assertSame((await DurableHead.open({ ...diskDeps(dir), scope })).restored(GROUP_HEAD.feed), GROUP_HEAD),
})

const GOSSIP: Required<CachedGossip> = {
  cluster: 'c',
  peers: ['a:1'],
  stateServers: ['b:1'],
  chain: { feed: 'f:1', chainId: 1, genesis: hashOf(0), masters: ['m:1'] },
}
const gossipCache = files('gossipCache', {
  rows: ['`gossip-cache`'],
  write: (dir, scope) => openMemberCache(dir, { log: silent, scope }).update(GOSSIP),
  check: (dir, scope) => assertSame(openMemberCache(dir, { log: silent, scope }).previous, GOSSIP),
})

/** The caches hold values of the control store, which have their own samples. */
const CACHED = [['shop', { digest: hashOf(1) }]]
const cacheIn = (controlCachePath: string) =>
  openControlCache(
    { name: 'keys', shape: v.any() },
    { control: 'a:1', controlTimeoutMs: 1, controlCachePath },
    silent,
  )
const controlCache = files('controlCache', {
  rows: ['cached control store members and API keys'],
  write: (dir) => cacheIn(dir).write(CACHED),
  check: (dir) => assertSame(cacheIn(dir).read(), CACHED),
})

const CLUSTER_FILE = { path: '/etc/drover/drover.yaml', text: 'machines: {}\n' }
const accepted = files('accepted', {
  rows: ['accepted cluster file'],
  write: (dir) => saveAccepted(CLUSTER_FILE as ClusterFile, { CACHE_DIRECTORY: dir }, silent),
  check: (dir) =>
    assert.equal(
      readCheckedFile(join(dir, `${acceptedName(CLUSTER_FILE.path)}.checked`), silent),
      CLUSTER_FILE.text,
    ),
})

const loadIdentity = async (dataPath: string) => [
  await resolveId('replica', { id: undefined, dataPath }),
  Buffer.from(loadOrCreateNodeKey(join(dataPath, 'node.key'))).toString('hex'),
]
const identity = files('identity', {
  rows: ['`id`, `node.key.checked`'],
  isReproducible: false,
  write: loadIdentity,
  async check(dir) {
    const stored = ['id', 'node.key.checked'].map(
      (name) => readFileSync(join(dir, name), 'utf8').split('\n')[1],
    )
    assertSame(await loadIdentity(dir), stored)
  },
})

/** Two builds must exclude each other. The recorded holder is long gone, so this process takes its place. */
const lock = files('lock', {
  rows: ['locks'],
  isReproducible: false,
  write(dir) {
    const release = lockFile(join(dir, 'own.lock'))
    renameSync(join(dir, 'own.lock'), join(dir, 'writer.lock'))
    release()
  },
  check(dir, scope) {
    scope.defer(lockFile(join(dir, 'own.lock')))
    const [own, recorded] = ['own.lock', 'writer.lock'].map((name) =>
      JSON.parse(readFileSync(join(dir, name), 'utf8')),
    )
    writeFileSync(join(dir, 'writer.lock'), JSON.stringify(own, Object.keys(recorded)))
    assert.equal(lockHolderPid(join(dir, 'writer.lock')), process.pid)
  },
})

const hold = files('hold', {
  rows: ['`snapshot.hold`'],
  write(dir, scope) {
    // The call writes the file at once, and then waits for the replica. Closing the scope removes the file.
    void holdReplica(dir, scope)(258)
    renameSync(join(dir, 'snapshot.hold'), join(dir, 'kept.hold'))
  },
  check: async (dir) => assert.equal(await readHold(join(dir, 'kept.hold')), '258'),
})

const RETENTION: Retention = {
  stateHistory: { kind: 'blocks', blocks: 10_000, bytes: 32e9 },
  blockHistory: { kind: 'time', seconds: 86_400 },
  backfills: true,
  trie: true,
}
const retention = files('retention', {
  rows: ['replica `retention`'],
  write: (dataPath) => writeRetention({ dataPath, serve: 'all' }, RETENTION),
  check: (dataPath) => assertSame(readRetention({ dataPath, serve: 'all' }, silent), RETENTION),
})

const FINDINGS = [
  { key: 'ended', kind: 'example', revision: 1, evidence: undefined },
  { key: 'eth_call 0', kind: 'example', revision: 2, evidence: { entry: 'eth_call' } },
]
const findings = files('findings', {
  rows: ['master `findings`'],
  async write(dir) {
    await using scope = openScope('findings')
    const sets = await openFindingSets({ ...diskDeps(dir), scope })
    sets.selfCheck.merge(FINDINGS)
  },
  async check(dir, scope) {
    const { selfCheck } = await openFindingSets({ ...diskDeps(dir), scope })
    assertSame(
      [[...selfCheck.records.keys()], selfCheck.list()],
      [['ended', 'eth_call 0'], FINDINGS.slice(1)],
    )
  },
})

export const FILE_FORMATS: Format[] = [
  {
    name: 'file',
    version: constantOf('base/io/storage/checked-file.ts', 'DEFAULT_FORMAT'),
    samples: [
      hardState,
      hardStateAfterTransfer,
      servedHead,
      gossipCache,
      controlCache,
      accepted,
      identity,
      lock,
      hold,
      findings,
      retention,
    ],
  },
]
