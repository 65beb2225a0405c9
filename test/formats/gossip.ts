/** Samples of the `gossip` service. */
import { type Entry, TOPICS } from '#cluster/gossip/codec/facts.ts'
import {
  decodeFrame,
  encodeFrame,
  type Frame,
  parseResult,
  type Request,
  type Result,
} from '#cluster/gossip/codec/frames.ts'
import { GOSSIP_VERSIONS } from '#cluster/net/versions.ts'
import { each, type Format, hashOf, membersOf, messages } from './sample.ts'

const inFrames = (start: string) => membersOf('cluster/gossip/codec/frames.ts', start)
const kindsOf = (schema: string) => inFrames(`const ${schema} = v.variant('kind', `)
const codec = { encode: encodeFrame, decode: decodeFrame }

const report = { head: 1, generation: 2, load: 3 }
const ranking = { top: [['eth_call', 1]], rest: 2 } as const
const FACTS: Required<Entry['facts']> = {
  record: {
    version: 1,
    value: {
      name: 'r1', role: 'replica', cluster: 'c', link: 'a:2', feed: { address: 'a:3', chainId: 1 }, isDevNode: true, genesis: hashOf(0),
      state: 'full', snapshots: [{ generation: 2, block: 3 }], isStarting: true, isUnlisted: true, hasLeft: true,
    }, // biome-ignore format: fields
  },
  report: { version: 2, value: report },
  votes: { version: 3, value: [{ against: 'b:1', incarnation: 4, atMs: 5 }] },
  trend: { version: 4, value: { methods: ranking, contracts: ranking, sketch: '0az' } },
}
const entry = { owner: 'a:1', incarnation: 1, upMs: 2, facts: {} }
const setting = { name: 'a', value: 'b', stamp: 1 }
const state = { entries: [entry], settings: [setting] }
const notice = { id: 'i', tree: 'a:1', round: 1 }
const sample = { peers: ['a:1'], ages: [1] }
const vector = [['a:1', [1, 2, 3, 4, 5]]] as const
const requestOf = (request: Request): Frame => ({ kind: 'request', id: 1, request })

const RESULTS: { [K in Request['kind']]: Result<K> } = {
  scan: {},
  fullSync: state,
  genesis: { piece: '{}' },
  stateSlot: {},
  report,
  query: { responses: [['a:1', report]] },
  set: {},
}

export const GOSSIP: Format = {
  name: 'gossip',
  version: GOSSIP_VERSIONS.to,
  samples: [
    ...messages(
      'frame',
      { ...codec, kinds: kindsOf('frame') },
      {
        ...each('gossip', TOPICS, (topic) => ({
          kind: 'gossip',
          notice,
          payload: { kind: 'entry', entry: { ...entry, facts: { [topic]: FACTS[topic] } } },
        })),
        ihave: { kind: 'ihave', notices: [notice] },
        graft: { kind: 'graft', trees: ['a:1'], ids: ['i'] },
        prune: { kind: 'prune', tree: 'a:1' },
        keepAlive: { kind: 'keepAlive' },
        join: { kind: 'join' },
        accept: { kind: 'accept' },
        reject: { kind: 'reject' },
        disconnect: { kind: 'disconnect' },
        forwardJoin: { kind: 'forwardJoin', joiner: 'a:1', ttl: 1 },
        ...each('neighbour', ['high', 'low'], (priority) => ({ kind: 'neighbour', priority })),
        shuffle: { kind: 'shuffle', origin: 'a:1', ttl: 1, sample },
        shuffleReply: { kind: 'shuffleReply', sample },
        vector: { kind: 'vector', vector },
        delta: { kind: 'delta', ...state, wanted: vector },
        behind: { kind: 'behind' },
        ...each('request', inFrames('const work = v.picklist('), (work) => requestOf({ kind: 'scan', work })),
        result: { kind: 'result', id: 1 },
        rejection: { kind: 'rejection', id: 1, reason: 'busy' },
        queryResponse: { kind: 'queryResponse', id: 'i', report },
      },
    ),
    ...messages(
      'broadcast',
      { ...codec, kinds: kindsOf('broadcast') },
      {
        entry: { kind: 'gossip', notice, payload: { kind: 'entry', entry } },
        setting: { kind: 'gossip', notice, payload: { kind: 'setting', setting } },
        query: { kind: 'gossip', notice, payload: { kind: 'query', caller: 'a:1', id: 'i', timeoutMs: 1 } },
      },
    ),
    ...messages(
      'request',
      { ...codec, kinds: kindsOf('request') },
      {
        scan: requestOf({ kind: 'scan', work: 'probe' }),
        fullSync: requestOf({ kind: 'fullSync' }),
        genesis: requestOf({ kind: 'genesis', hash: hashOf(0), from: 1 }),
        ...each('stateSlot', ['hold', 'release'], (action) => requestOf({ kind: 'stateSlot', action })),
        report: requestOf({ kind: 'report' }),
        query: requestOf({ kind: 'query', timeoutMs: 1 }),
        set: requestOf({ kind: 'set', name: 'a', value: 'b' }),
      },
    ),
    ...messages<readonly [Request['kind'], unknown]>(
      'result',
      {
        encode: ([, result]) => encodeFrame({ kind: 'result', id: 1, result }),
        decode: (bytes, [kind]) => [
          kind,
          parseResult(kind, (decodeFrame(bytes) as { result?: unknown }).result),
        ],
      },
      each('of', kindsOf('request'), (kind: Request['kind']) => [kind, RESULTS[kind]]),
    ),
  ],
}
