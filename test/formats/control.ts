/** Samples of the control store: its protocol, a member's files, and the values that it or etcd holds. */
import assert from 'node:assert/strict'
import { addApiKey, type ApiKey, listApiKeys } from '#cluster/control/client/api-keys.ts'
import {
  checkRequest,
  type Command,
  type ControlRequest,
  errorReply,
  type Reply,
} from '#cluster/control/client/requests.ts'
import { decodeControlFrame, encodeControlFrame } from '#cluster/control/codec/frame.ts'
import {
  decodePeerMessage,
  encodePeerMessage,
  type PeerMessage,
} from '#cluster/control/codec/raft-messages.ts'
import type { Control } from '#cluster/control/control.ts'
import { openEtcdControl } from '#cluster/control/etcd/client.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import type { Body } from '#cluster/control/raft/messages.ts'
import { openDataDir } from '#cluster/control/server/disk/data-dir.ts'
import { defaultSettings } from '#cluster/control/server/settings.ts'
import { entryData, type Operation, Store } from '#cluster/control/server/store/store.ts'
import { readGroup } from '#gateway/group/store.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { CONTROL_VERSIONS } from '#cluster/net/versions.ts'
import { diskDeps } from './files.ts'
import { HEAD_RECORD } from './gateway.ts'
import {
  assertSame,
  bytesOf,
  constantOf,
  each,
  files,
  type Format,
  hashOf,
  membersOf,
  messages,
  type Parts,
  type Sample,
} from './sample.ts'

const last = { index: 4, term: 2 }
const committed = { index: 3, term: 1 }
const mark = { ...last, membership: { voters: [1], outgoing: [2], learners: [3], leavesByItself: true } }
const FILE = { name: 'snapshot-4-0123456789abcdef.full', bytes: 5 }
const raft = (body: Body): PeerMessage => ({ message: { from: 1, to: 2, term: 3, body }, address: 'a:1' })
const RAFT = messages<PeerMessage>(
  'raft',
  {
    encode: (message) => encodeControlFrame(encodePeerMessage(message)),
    decode: (bytes) => decodePeerMessage(decodeControlFrame(bytes), 1),
    kinds: membersOf('cluster/control/codec/raft-messages.ts', "strictVariants<Body['kind']>("),
  },
  {
    ...each(
      'append',
      membersOf('cluster/control/codec/raft-messages.ts', 'transition: v.picklist('),
      (transition) =>
        raft({
          kind: 'append',
          previous: last,
          entries: [
            { index: 5, term: 3, data: '[]' },
            { index: 6, term: 3, data: '', change: { transition, assignments: [{ id: 3, as: 'voter' }] } },
          ],
          commit: 4,
        }),
    ),
    appended: raft({ kind: 'appended', index: 4 }),
    mismatch: raft({ kind: 'mismatch', index: 5, hint: last }),
    heartbeat: raft({ kind: 'heartbeat', commit: 4, round: 5, sentMs: 6.5, cause: 'tick' }),
    heartbeatReply: raft({ kind: 'heartbeatReply', round: 5, leaseUntilMs: 6.5, cause: 'read' }),
    vote: raft({ kind: 'vote', last, isTransfer: true }),
    preVote: raft({ kind: 'preVote', last, isTransfer: false }),
    voteReply: raft({ kind: 'voteReply', isGranted: true, last, committed }),
    preVoteReply: raft({ kind: 'preVoteReply', isGranted: false, last, committed }),
    snapshot: {
      ...raft({ kind: 'snapshot', mark }),
      manifest: { mark, revision: 6, addresses: [{ id: 1, address: 'a:1' }], files: [FILE] },
    },
    timeoutNow: raft({ kind: 'timeoutNow' }),
    readIndex: raft({ kind: 'readIndex', id: 4 }),
    readIndexReply: raft({ kind: 'readIndexReply', id: 4, index: 5 }),
  },
)

const inRequests = (type: string) =>
  membersOf('cluster/control/client/requests.ts', `strictVariants<${type}['kind']>(`)
const encode = (content: unknown) => encodeControlFrame({ id: 258, content })
const requests = { encode, decode: (bytes: Uint8Array) => checkRequest(decodeControlFrame(bytes).content) }
const run = (...commands: Command[]) => ({ kind: 'run', commands }) as const
const item = { key: 'a', value: 'b', revision: 1 }
const topology = {
  id: 1,
  store: 's',
  term: 2,
  commit: 3,
  leader: 1,
  members: [{ id: 1, address: 'a:1', as: 'voter', match: 4, isResponsive: true }],
} as const

const CONTROL: Format = {
  name: 'control',
  version: CONTROL_VERSIONS.to,
  samples: [
    ...RAFT,
    ...messages<ControlRequest>(
      'request',
      { ...requests, kinds: inRequests('ControlRequest') },
      {
        ...each('get', ['linearizable', 'lease', 'follower', 'any'], (read) => ({
          kind: 'get',
          key: 'a',
          read,
        })),
        list: { kind: 'list', prefix: 'a', read: { staleMs: 1 }, atLeast: 2 },
        changes: { kind: 'changes', prefix: 'a', after: 1 },
        run: { ...run(), session: { id: 1, number: 2 } },
        members: { kind: 'members' },
        snapshot: { kind: 'snapshot' },
        ...each('changeMembers', ['voter', 'learner', 'removed'], (as) => ({
          kind: 'changeMembers',
          assignments: [{ id: 1, as, address: 'a:1' }],
        })),
        transfer: { kind: 'transfer', to: 1 },
        chunk: { kind: 'chunk', name: FILE.name, offset: 1 },
      },
    ),
    ...messages<ControlRequest>(
      'command',
      { ...requests, kinds: inRequests('Command') },
      {
        write: run({
          kind: 'write',
          puts: [
            { key: 'a', value: 'b', lease: '1' },
            { key: 'c', value: null },
          ],
          guards: [{ key: 'a', revision: 2 }],
        }),
        grant: run({ kind: 'grant', ttlMs: 1 }),
        open: run({ kind: 'open' }),
        renew: run({ kind: 'renew', lease: '1' }),
        revoke: run({ kind: 'revoke', lease: '1' }),
      },
    ),
    ...messages<Reply>(
      'reply',
      { encode, decode: (bytes) => decodeControlFrame(bytes).content, kinds: inRequests('ControlRequest') },
      {
        get: { revision: 2, item },
        list: { revision: 2, items: [item] },
        changes: { revision: 2, changes: [{ ...item, value: null }] },
        run: [
          { kind: 'done', revision: 1, id: 2 },
          { kind: 'conflict' },
          { kind: 'noLease' },
          { kind: 'full' },
        ],
        members: topology,
        changeMembers: topology,
        transfer: topology,
        snapshot: { index: 4, files: [FILE] },
        chunk: bytesOf(1),
        error: errorReply('control/no-leader', 'not the leader', 'a:1'),
      },
    ),
  ],
}

const openMember = (dir: string) =>
  openDataDir(
    {
      ...defaultSettings,
      id: 1,
      initialMembers: [{ id: 1, address: 'a:1' }],
      listen: 'a:1',
      secret: undefined,
    },
    diskDeps(dir),
  )
const put = (key: string, value: string | null, lease?: string): Command => ({
  kind: 'write',
  puts: [{ key, value, lease }],
})
/** A full snapshot follows the first entry, and an incremental one the second. All members must apply them alike. */
const OPERATIONS: readonly (readonly Operation[])[] = [
  [
    run(
      { kind: 'grant', ttlMs: 5 },
      { kind: 'open' },
      put('leased', 'a', '101'),
      put('kept', 'b'.repeat(200)),
      put('gone', 'c'),
    ),
  ],
  [run(put('gone', null)), { ...run(put('once', 'd')), session: { id: 102, number: 1 } }],
  [
    { ...run(put('twice', 'e')), session: { id: 102, number: 1 } },
    { kind: 'expire', lease: '101', revision: 1 },
    { kind: 'address', id: 2, address: 'b:1' },
  ],
]

const member = files('member', {
  rows: ['control journal', 'control snapshots', 'control `member`, `manifest`'],
  async write(dir) {
    const { journal, snapshots } = (await openMember(dir)).dataDir
    const store = new Store(snapshots.manifest)
    for (const [i, operations] of OPERATIONS.entries()) {
      const id = { index: 2 + i, term: 2 }
      const quota = { bytesMax: 1e6, leasesMax: 9, sessionsMax: 9, firstId: 100 }
      const data = entryData(
        quota,
        operations.map((one) => JSON.stringify(one)),
      )
      await journal.write({ hardState: { term: 2, vote: 1, commit: id.index }, entries: [{ ...id, data }] })
      store.apply(data)
      if (i < 2) await snapshots.create(store, { ...snapshots.manifest.mark, ...id })
    }
    await journal.log.close()
  },
  async check(dir, scope) {
    const { dataDir, stored } = await openMember(dir)
    scope.defer(() => dataDir.journal.log.close())
    const store = new Store(dataDir.snapshots.manifest)
    await dataDir.snapshots.restore(store)
    const keys = () => store.list('', 9).map(({ key, revision }) => `${key} ${revision}`)
    assertSame(
      dataDir.snapshots.manifest.files.map(({ name }) => name.split('.')[1]),
      ['full', 'increment'],
    )
    assertSame(keys(), ['kept 4', 'leased 3', 'once 7'])
    assertSame(stored.hardState, { term: 2, vote: 1, commit: 4 })
    for (const { data } of stored.entries) store.apply(data)
    assertSame(keys(), ['kept 4', 'once 7'])
    assertSame(store.addresses, [
      [1, 'a:1'],
      [2, 'b:1'],
    ])
  },
})

export const API_KEY: Required<ApiKey> = {
  digest: hashOf(1), rate: 2, burst: 3, allow: ['eth_*'], deny: ['eth_sign'], forwardMethods: ['eth_call'], denyMethods: ['eth_getLogs'],
  sockets: 4, batchCalls: 5, rangeBlocks: 6, origins: ['https://example.com'], lane: 'private',
} // biome-ignore format: fields
const ORDER = { cluster: 'c', generation: 1, isForced: true, lease: '2', response: 'switched' }

/** A control store whose items are the parts of a sample. It has no revisions, and so ignores guards. */
function controlOver(parts: Record<string, Uint8Array>): Control {
  const items = () =>
    Object.entries(parts).map(([key, bytes]) => ({ key, value: fromUtf8(bytes), revision: 1 }))
  const control: Pick<Control, 'list' | 'write'> = {
    list: async (prefix) => ({ revision: 1, items: items().filter(({ key }) => key.startsWith(prefix)) }),
    async write(puts) {
      for (const { key, value } of puts) parts[key] = utf8(value ?? assert.fail())
      return { kind: 'done', revision: 1 }
    },
  }
  return control as Control
}

const values: Sample = {
  name: 'values',
  async write(): Promise<Parts> {
    const parts = {}
    const control = controlOver(parts)
    await addApiKey(control, 'shop', API_KEY)
    const group = await readGroup(control, 'main')
    await Promise.all([group.writeRecord(HEAD_RECORD), group.writeOrder(ORDER)])
    return parts
  },
  async check(parts) {
    const control = controlOver(parts)
    assertSame(await listApiKeys(control, assert.fail), [['shop', API_KEY]])
    const { record, order } = await readGroup(control, 'main')
    assertSame([record, order], [HEAD_RECORD, ORDER])
  },
}

/** etcd holds the same values, below a prefix. The recording is the key that Drover requests. */
const etcdKeys = {
  async encode(key: string): Promise<Uint8Array> {
    return utf8((await getFromEtcd(key, [])).requested)
  },
  async decode(bytes: Uint8Array, key: string) {
    return (await getFromEtcd(key, [{ key: btoa(fromUtf8(bytes)), mod_revision: '1' }])).item?.key
  },
}

async function getFromEtcd(key: string, kvs: readonly object[]) {
  let requested = ''
  const gateway: EtcdGateway = {
    async *post(_address, { body }) {
      requested = atob((body as { key: string }).key)
      yield { header: { revision: '1' }, kvs }
    },
    close() {},
  }
  const options = { addresses: ['a:1'], namespace: 'drover', timeoutMs: 1, attemptMs: 1 }
  const control = openEtcdControl(options, { clock: createVirtualClock(), random: createPrng(1), gateway })
  const item = await control.get(key).finally(() => control.close())
  return { item, requested }
}

export const CONTROL_FORMATS: Format[] = [
  CONTROL,
  {
    name: 'controlStore',
    version: constantOf('cluster/control/server/disk/metadata-file.ts', 'FORMAT'),
    samples: [member, values, ...messages('etcd', etcdKeys, { key: 'keys/shop' })],
  },
]
