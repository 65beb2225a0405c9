/** Runs the change sources `walk` and `hints` against a real node, directly and through a lying proxy or peer. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import type { Prng } from '#base/lib/prng.ts'
import { silent } from '#base/io/logger.ts'
import type { PeerDialer } from '#base/io/net/peer.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createHttpClient } from '#base/io/node/http/client.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createExecutionClient, type ExecutionClient } from '#master/client/client.ts'
import { fetchBlock, fetchHeader } from '#master/client/fetch.ts'
import type { BlockWithParent, ChangeSource, ProvenChanges } from '#master/prove/changes/change-source.ts'
import { createTrieSources } from '#master/prove/changes/trie-sources.ts'
import { waitFor } from '#test/support/wait.ts'
import '#test/support/wasm.ts'

/** Falsifies the JSON text of a result. */
type Lie = (json: string, method: string, prng: Prng) => string

const flipDigit = (text: string, prng: Prng): string => {
  const at = prng.between(3, text.length - 2)
  return text.slice(0, at) + (text[at] === '7' ? '8' : '7') + text.slice(at + 1)
}
const inResultOf =
  (wanted: RegExp, pattern: RegExp, change: (found: string, prng: Prng) => string): Lie =>
  (json, method, prng) =>
    wanted.test(method)
      ? json.replace(pattern, (found) => (prng.chance(0.2) ? change(found, prng) : found))
      : json
const NODE = /"0x[\da-f]{66,}"/g

/** Renaming a key both hides a change and adds one. */
const PROXY_LIES: Readonly<Record<string, Lie>> = {
  'renames accounts in traces': inResultOf(/trace/, /"0x[\da-f]{40}"/g, flipDigit),
  'renames slots in traces': inResultOf(/trace/, /"0x[\da-f]{64}"/g, flipDigit),
  'hides all transactions in traces': (json, method) => (/trace/.test(method) ? '[]' : json),
  'alters the values beside proofs': inResultOf(/getProof/, /"0x[\da-f]{3,64}"/g, flipDigit),
  'alters trie nodes': inResultOf(/getProof/, NODE, flipDigit),
  'omits trie nodes': inResultOf(/getProof/, NODE, () => '"0x80"'),
  'alters code': (json, method, prng) => (method === 'eth_getCode' ? flipDigit(json, prng) : json),
}

/** Each falsifies the items of a snap response. */
const PEER_LIES: Readonly<Record<string, (items: Uint8Array[], prng: Prng) => Uint8Array[]>> = {
  'alters an item': (items, prng) => {
    const victim = prng.pick(items)
    return items.map((item) => (item === victim ? item.with(-1, (item.at(-1) ?? 0) ^ 1) : item))
  },
  'omits the leaves': (items) => items.filter((item) => item.length > 120),
  'reorders, repeats and adds items': (items, prng) => [prng.bytes(70), ...items.toReversed(), ...items],
}

export class TrieSources implements AsyncDisposable {
  /** How often each source has been run, and how often it proved the block with and without plain keys. */
  readonly tally = new Map<string, { runs: number; plain: number; hashed: number }>()
  readonly #stop = new AbortController()
  readonly #clock = createClock()
  readonly #client: ExecutionClient
  readonly #running: Promise<void>
  readonly #sources: Readonly<Record<'walk' | 'hints' | 'hints without a tracer', ChangeSource>>

  constructor(url: string) {
    const deps = { clock: this.#clock, random: createRandom(), http: createHttpClient(), log: silent }
    const client = createExecutionClient(
      { url, timeoutMs: 60_000 },
      { ...deps, webSocket: createSocketClient() },
    )
    this.#client = client
    this.#running = client.run(() => {}, this.#stop.signal)
    const withoutTracers = falsify(client, (json, method) => (/^(debug|trace)_/.test(method) ? 'null' : json))
    // Separate instances, so that none finds the nodes of another in its cache.
    this.#sources = {
      walk: this.#create(client, newDialer()).walk,
      hints: this.#create(client, undefined).hints,
      'hints without a tracer': this.#create(withoutTracers, newDialer()).hints,
    }
  }

  /**
   * Asserts that the sources yield the same changes. Only `hints` without a peer may fail.
   *
   * @param expected the changes from execution. Default: those of the walk
   */
  async compare(hash: string, expected?: ProvenChanges): Promise<void> {
    const block = await this.#fetchBlock(hash)
    let reference = expected
    for (const [name, source] of Object.entries(this.#sources)) {
      const found = await this.#run(name, source, block)
      if (typeof found === 'string') assert.ok(name === 'hints', `${name}: ${found}`)
      else assertSameChanges(found, (reference ??= found), name)
    }
  }

  /** Asserts that no lie makes a source return other changes than `expected`. */
  async tamper(hash: string, expected: ProvenChanges, prng: Prng): Promise<void> {
    const block = await this.#fetchBlock(hash)
    const done = new AbortController()
    const liars = [
      ...Object.entries(PROXY_LIES).map(([name, lie]) => {
        const client = falsify(this.#client, (json, method) => lie(json, method, prng))
        return [`a proxy that ${name}`, this.#create(client, undefined).hints] as const
      }),
      ...Object.entries(PEER_LIES).map(([name, lie]) => {
        const dialer = lyingDialer((items) => lie(items, prng))
        return [`a peer that ${name}`, this.#create(this.#client, dialer, done.signal).walk] as const
      }),
    ]
    try {
      for (const [name, source] of liars) {
        const found = await this.#run(name, source, block)
        if (typeof found !== 'string') assertSameChanges(found, expected, name)
      }
    } finally {
      done.abort()
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort()
    await this.#running.catch((error: unknown) => assert.equal(error, this.#stop.signal.reason))
  }

  #create(client: ExecutionClient, dialer: PeerDialer | undefined, lifetime = this.#stop.signal) {
    const peer = dialer && { dialer, clientHost: '127.0.0.1' }
    return createTrieSources(client, { clock: this.#clock, log: silent, peer }, lifetime)
  }

  async #fetchBlock(hash: string): Promise<BlockWithParent> {
    await waitFor('the connection to the node', 10_000, () => this.#client.connected() || undefined)
    const body = (await fetchBlock(this.#client, hash as BlockHash)) ?? assert.fail('no block')
    const parent = (await fetchHeader(this.#client, body.header.parentHash)) ?? assert.fail('no parent')
    return { header: body.header, parent, body }
  }

  /** Returns the changes, or the reason why they are unavailable. */
  async #run(name: string, source: ChangeSource, block: BlockWithParent): Promise<ProvenChanges | string> {
    const found = await source.fetch(block, this.#stop.signal)
    assert.ok(found !== 'gap' && !('claims' in found))
    const counts = this.tally.get(name) ?? { runs: 0, plain: 0, hashed: 0 }
    this.tally.set(name, counts)
    counts.runs++
    if ('unavailable' in found) return found.unavailable
    counts[found.delta.preimages === undefined ? 'hashed' : 'plain']++
    return found
  }
}

function assertSameChanges(found: ProvenChanges, expected: ProvenChanges, name: string): void {
  assert.deepEqual(deltaHash(found.delta), deltaHash(expected.delta), `${name}: the delta`)
  assert.deepEqual(found.before, expected.before, `${name}: the values before`)
  if (found.delta.preimages && expected.delta.preimages)
    assert.deepEqual(found.delta.preimages, expected.delta.preimages, `${name}: the plain keys`)
}

function falsify(client: ExecutionClient, lie: (json: string, method: string) => string): ExecutionClient {
  const forge = (result: unknown, method: string): unknown => JSON.parse(lie(JSON.stringify(result), method))
  return {
    ...client,
    call: async (method, params) => forge(await client.call(method, params), method),
    async request(method, params) {
      const outcome = await client.request(method, params)
      return 'result' in outcome ? { result: forge(outcome.result, method) } : outcome
    },
  }
}

function newDialer(): PeerDialer {
  return createPeerDialer(randomBytes(32), () => new KeccakStream())
}

function lyingDialer(lie: (items: Uint8Array[]) => Uint8Array[]): PeerDialer {
  const dialer = newDialer()
  return {
    id: dialer.id,
    async dial(address, signal) {
      const connection = await dialer.dial(address, signal)
      const responseCodes = new Set<number>()
      return {
        send(message) {
          if (message.code > 32) responseCodes.add(message.code + 1)
          connection.send(message)
        },
        async receive() {
          const message = await connection.receive()
          if (!responseCodes.has(message.code)) return message
          const [id, items] = decodeRlp(message.data) as [RlpItem, Uint8Array[]]
          return { code: message.code, data: encodeRlp([id, lie(items)]) }
        },
      }
    },
  }
}
