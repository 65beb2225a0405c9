/** Samples of the `head-switch` service between gateways, and of the cursors that callers hold. */
import {
  decodeFromCoordinator,
  decodeFromGateway,
  encodeHeadSwitch,
  type FromCoordinator,
  type FromGateway,
  type HeadRecord,
  type Transfer,
} from '#gateway/group/codec.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { HEAD_SWITCH_VERSIONS } from '#cluster/net/versions.ts'
import { type Cursor, cursorAt, cursorText, parseCursor } from '#ethereum/rpc/subscriptions/resume/cursor.ts'
import { blockOf, type Format, HEAD, membersOf, messages } from './sample.ts'

export const GROUP_HEAD = { feed: 'c/1', step: 6, ...HEAD }
export const PEER = { id: 'g1/0123456789abcdef.1', address: 'a:1' }
export const HEAD_RECORD: HeadRecord = {
  term: 1, holder: PEER, voters: [PEER], votersStep: 2, doubters: [{ ...PEER, support: 3 }], isDoubted: true, leaseMsMax: 4,
  members: [PEER.id], floor: GROUP_HEAD,
} // biome-ignore format: fields
export const TRANSFER: Transfer = {
  kind: 'transfer',
  record: HEAD_RECORD,
  leaseDurationMs: 5,
  held: GROUP_HEAD,
  holders: [PEER.id],
}

const kindsOf = (type: string) =>
  membersOf('gateway/group/codec.ts', `strictVariants<${type}['message']['kind']>(`)
const round = { term: 1, step: 2 }
const from = (message: FromGateway['message']): FromGateway => ({
  from: PEER,
  ready: 7,
  load: 0.5,
  isHeld: true,
  feeds: [{ feed: 'c/1', head: 8 }],
  message,
})
const to = (message: FromCoordinator['message']): FromCoordinator => ({ to: PEER.id, message })

const HEAD_SWITCH: Format = {
  name: 'headSwitch',
  version: HEAD_SWITCH_VERSIONS.to,
  samples: [
    ...messages(
      'fromGateway',
      { encode: encodeHeadSwitch, decode: decodeFromGateway, kinds: kindsOf('FromGateway') },
      {
        request: from({ kind: 'request', round, nonce: 3 }),
        report: from({ kind: 'report', round, nonce: 3, valid: GROUP_HEAD, high: GROUP_HEAD }),
        leave: from({ kind: 'leave' }),
        withdrawal: from({ kind: 'withdrawal', term: 1 }),
        promise: from({ kind: 'promise', term: 1, sentMs: 2, forMs: 3 }),
        usage: from({
          kind: 'usage',
          gateway: 'g1',
          sentMs: 1,
          since: { coordinator: 'g2', ms: 2 },
          spentMs: [['shop', 3]],
          sockets: [['shop', 4]],
        }),
      },
    ),
    ...messages(
      'fromCoordinator',
      { encode: encodeHeadSwitch, decode: decodeFromCoordinator, kinds: kindsOf('FromCoordinator') },
      {
        lease: to({ kind: 'lease', round, head: GROUP_HEAD, nonce: 3, forMs: 4 }),
        close: to({ kind: 'close', round, target: GROUP_HEAD }),
        requestReport: to({ kind: 'requestReport', round }),
        transfer: to(TRANSFER),
        withdrawal: to({ kind: 'withdrawal', term: 1 }),
        heartbeat: to({
          kind: 'heartbeat',
          term: 1,
          coordinator: PEER,
          sentMs: 2,
          roundTripMs: 3,
          missing: ['g3'],
        }),
        usageReply: to({
          kind: 'usageReply',
          coordinator: 'g2',
          nowMs: 1,
          sentMs: 2,
          refillMs: [['shop', 3]],
          sockets: [['shop', 4]],
        }),
      },
    ),
  ],
}

const served = (position: number) => ({ position, head: blockOf(position + 10) })

/** Subscriptions and the pages of `drover_getLogs` share them. They have no version, so every release must accept these. */
const CURSORS: Format = {
  name: 'cursor',
  version: 1,
  samples: messages(
    'cursor',
    { encode: (cursor: Cursor) => utf8(cursorText(cursor)), decode: (bytes) => parseCursor(fromUtf8(bytes)) },
    {
      head: cursorAt(served(1)),
      removedLog: { from: served(1), to: served(2), block: blockOf(3), isRemoved: true, logIndex: 4 },
    },
  ),
}

export const GATEWAY_FORMATS = [HEAD_SWITCH, CURSORS]
