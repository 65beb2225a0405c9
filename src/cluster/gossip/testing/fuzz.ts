/**
 * Fuzzes one gossip member with *frames*, the messages of the gossip protocol, from authenticated peers:
 * well-formed random frames, the same with a corrupted byte, and random bytes.
 */
import assert from 'node:assert/strict'
import { faultCode } from '#base/lib/fault.ts'
import type { Prng } from '#base/lib/prng.ts'
import { PEER_OPTIONS } from '#cluster/gossip/hyparview/messages.ts'
import { ROUND_MAX, TREE_OPTIONS } from '#cluster/gossip/plumtree/messages.ts'
import { discoverChain, directoryOf } from '#cluster/gossip/membership/discovery.ts'
import { trending } from '#cluster/gossip/membership/trending.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { CONNECTIONS_MAX } from '#cluster/gossip/net/links.ts'
import { FACTS_BYTES_MAX } from '#cluster/gossip/membership/table.ts'
import type { Member } from '#cluster/gossip/member.ts'
import type { Entry } from '#cluster/gossip/codec/facts.ts'
import {
  decodeFrame,
  encodeFrame,
  type Frame,
  type BroadcastPayload,
  parseResult,
  type Request,
} from '#cluster/gossip/codec/frames.ts'
import { createTestCluster } from './test-cluster.ts'

const FRAMES_PER_TICK = 20_000
/** The size that each of the member's tables must not exceed. */
const CAPS = {
  active: PEER_OPTIONS.activeMax,
  passive: PEER_OPTIONS.passiveMax,
  trees: TREE_OPTIONS.treesMax,
  ids: TREE_OPTIONS.idsMax,
  payloads: TREE_OPTIONS.payloadsMax,
  missing: TREE_OPTIONS.missingMax,
  members: gossipLimits.membersMax.value,
  // Allow some extra bytes, because the data that the member gossips about itself is exempt from the limit.
  factBytes: FACTS_BYTES_MAX + 8_192,
  connections: CONNECTIONS_MAX,
}

/**
 * Sends `frames` fuzzed frames to a new member, and rethrows anything that the member throws.
 *
 * @returns the number of frames that decoded, and the peak size of each table
 */
export async function fuzzMember(frames: number, seed: number): Promise<Record<string, number>> {
  const { clock, random, start } = createTestCluster(seed)
  const { member, stop } = await start(0)

  // Decode a sample of the outgoing frames too, because real peers would disconnect a member that forwards a
  // malformed one.
  const send = member.links.send.bind(member.links)
  member.links.send = (peer, frame) =>
    send(peer, random.chance(0.1) ? decodeFrame(encodeFrame(frame)) : frame)

  const draw = createFrameGenerator(random)
  const peak: Record<string, number> = {}
  let decoded = 0
  for (let sent = 1; sent <= frames; sent++) {
    const frame = tryDecode(draw.bytes())
    if (frame !== undefined) {
      const { active } = member.taskDeps.gossip.node.peers
      const sender = active.length > 0 && random.chance(0.7) ? random.pick(active) : draw.peer()
      member.onFrame(sender, frame)
      decoded++
    }

    // After each batch of frames, check the size limits and let the member tick.
    if (sent % FRAMES_PER_TICK !== 0 && sent < frames) continue
    for (const [name, size] of Object.entries(sizesOf(member))) {
      assert.ok(size <= CAPS[name as keyof typeof CAPS], `${name} exceeds its limit with ${size}`)
      peak[name] = Math.max(peak[name] ?? 0, size)
    }
    await clock.advance(200)
  }

  // Check that the resulting table can still be read, and sent to a peer.
  const { membership } = member
  for (const read of [directoryOf, discoverChain]) read(membership)
  trending(membership.members())
  parseResult('fullSync', {
    entries: membership.table.missingFrom([], 'all', clock.nowMs()),
    settings: membership.settings.changes(),
  })

  await stop()
  return { decoded, ...peak }
}

function tryDecode(bytes: Uint8Array): Frame | undefined {
  try {
    return decodeFrame(bytes)
  } catch (error) {
    if (faultCode(error) !== 'member/malformed') throw error
    return undefined
  }
}

function sizesOf({ taskDeps, membership: { table }, links }: Member): Record<keyof typeof CAPS, number> {
  const { peers, trees } = taskDeps.gossip.node
  return {
    active: peers.active.length,
    passive: peers.passive.length,
    ...trees.sizes(),
    members: table.rows.size,
    factBytes: table.bytes,
    connections: links.count,
  }
}

/** Creates a generator of peer addresses and encoded frames. Values mostly come from small ranges, so they collide. */
function createFrameGenerator({ pick, between, chance, bytes }: Prng) {
  const number = (): number =>
    chance(0.03) ? pick([-1, 0.5, 2 ** 31, Number.MAX_SAFE_INTEGER, 1e300]) : between(0, pick([6, 6, 1e6]))
  const peer = (): string =>
    chance(0.02) ? pick(['', '__proto__', 'x'.repeat(128), '\ud800']) : `unix:m${between(0, pick([8, 1e4]))}`
  const some = <T>(make: () => T): T[] => Array.from({ length: between(0, 3) }, make)
  const id = (): string => `${between(0, pick([50, 1e9]))}`

  const fact = <T>(value: T) => ({ version: number(), value })
  const ranking = () => ({ top: some(() => [id(), number()] as const), rest: number() })
  const facts = (): Entry['facts'] => {
    const drawn: Entry['facts'] = {
      record: fact({
        name: id(),
        role: pick(['replica', 'master']),
        link: peer(),
        cluster: pick([undefined, undefined, 'a', 'b']),
      }),
    }
    if (chance(0.3))
      drawn.votes = fact(some(() => ({ against: peer(), incarnation: number(), atMs: number() })))
    if (chance(0.1)) {
      drawn.trend = fact({ methods: ranking(), contracts: ranking(), sketch: 'zz0' })
      drawn.report = fact({ load: number() })
    }
    return drawn
  }
  const entry = (): Entry => ({ owner: peer(), incarnation: number(), upMs: number(), facts: facts() })

  const setting = () => ({
    name: pick(['votes', 'avoid', 'forget-seconds', 'constructor']),
    value: `${number()}`,
    stamp: number(),
  })
  const notice = () => ({ id: id(), tree: peer(), round: pick([1, 9, ROUND_MAX, number()]) })
  const sample = () => ({ peers: some(peer), ages: some(number) })
  const vector = () => some(() => [peer(), some(number)] as const)

  const payloads: (() => BroadcastPayload)[] = [
    () => ({ kind: 'entry', entry: entry() }),
    () => ({ kind: 'setting', setting: setting() }),
    () => ({ kind: 'query', caller: peer(), id: id(), timeoutMs: number() }),
  ]
  const requests: (() => Request)[] = [
    () => ({ kind: 'scan', work: pick(['probe', 'fullSync', 'genesis', 'state']) }),
    () => ({ kind: 'genesis', hash: `0x${'0'.repeat(64)}`, from: number() }),
    () => ({ kind: 'stateSlot', action: pick(['hold', 'release']) }),
    () => ({ kind: 'set', ...setting() }),
    () => ({ kind: 'report' }),
  ]

  const common: (() => Frame)[] = [
    () => ({ kind: pick(['reject', 'keepAlive', 'behind'] as const) }),
    () => ({ kind: 'shuffle', origin: peer(), ttl: number(), sample: sample() }),
    () => ({ kind: 'shuffleReply', sample: sample() }),
    () => ({ kind: 'gossip', notice: notice(), payload: pick(payloads)() }),
    () => ({ kind: 'ihave', notices: some(notice) }),
    () => ({ kind: 'graft', trees: some(peer), ids: some(id) }),
    () => ({ kind: 'prune', tree: peer() }),
    () => ({ kind: 'delta', entries: some(entry), settings: some(setting), wanted: vector() }),
    () => ({ kind: 'request', id: number(), request: pick(requests)() }),
    () =>
      chance(0.5)
        ? { kind: 'result', id: number(), result: null }
        : { kind: 'rejection', id: number(), reason: '' },
    () => ({ kind: 'queryResponse', id: id(), report: { head: number() } }),
  ]
  /** Frames that scan a full table, and are therefore sent rarely. */
  const expensive: (() => Frame)[] = [
    () => ({ kind: pick(['join', 'accept', 'disconnect'] as const) }),
    () => ({ kind: 'forwardJoin', joiner: peer(), ttl: number() }),
    () => ({ kind: 'neighbour', priority: pick(['high', 'low']) }),
    () =>
      pick<Frame>([
        { kind: 'vector', vector: vector() },
        { kind: 'request', id: 1, request: { kind: pick(['fullSync', 'query']), timeoutMs: number() } },
      ]),
  ]

  return {
    peer,
    bytes(): Uint8Array {
      if (chance(0.1)) return bytes(between(0, 16))

      const encoded = encodeFrame(pick(chance(0.001) ? expensive : common)())
      if (chance(0.3)) encoded[between(0, encoded.length - 1)] = between(0, 140)
      return encoded
    },
  }
}
