/**
 * A proxy that makes an archive geth behave like the node that a profile describes (profiles.ts).
 * Blocks, proofs and trie nodes are geth's. The proxy withholds what that node would not serve, refuses in
 * its words, reshapes the few results whose form differs, and counts every call.
 */
import '#test/support/wasm.ts'
import { once } from 'node:events'
import { WebSocket } from 'ws'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { toHex as hexOfBytes } from '#base/lib/bytes.ts'
import { toHex } from '#test/e2e/geth/devnet.ts'
import type { GethNode, Json } from '#test/e2e/geth/node.ts'
import { freePort } from '#test/support/free-port.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import {
  type Call,
  type Connection,
  type Reply,
  type RpcServer,
  startRpcServer,
} from '#test/support/rpc-server.ts'
import { type AddressFilter, startAddressFilter } from './address-filter.ts'
import { type BlockUse, blockUseOf, isHash } from './block-use.ts'
import { type ConfigForm, failure, type Profile, refusalOf } from './profiles.ts'

export interface ProfileProxy extends RpcServer {
  /** The number of calls so far, by method. */
  readonly calls: ReadonlyMap<string, number>
  /** Those of `calls` that went to a method which the node does not offer, or not by block hash. */
  readonly notOffered: ReadonlyMap<string, number>
  /** Those of `calls` that named a block which the node does not serve. */
  readonly outOfReach: ReadonlyMap<string, number>
  /** The node's P2P port, if the profile filters addresses. */
  readonly filter: AddressFilter | undefined
}

interface BlockId {
  readonly number: number
  readonly hash: string
}

/**
 * Starts the proxy.
 *
 * @param geth an archive node
 * @param enodeWithoutSnap the peer that a node without snap reports as itself. Default: a closed port.
 */
export async function startProfileProxy(
  geth: Pick<GethNode, 'http' | 'webSocket'>,
  profile: Profile,
  enodeWithoutSnap?: string,
): Promise<ProfileProxy> {
  const calls: Counts = new Map()
  const notOffered: Counts = new Map()
  const outOfReach: Counts = new Map()
  const filter = profile.filtersAddresses ? await startAddressFilter(await peerPortOf(geth.http)) : undefined
  const client = new ProfiledClient(geth.http, profile, {
    withoutSnap: enodeWithoutSnap ?? (await freePort()),
    filter,
  })
  const subscribe = createSubscriptions(geth.webSocket)
  const server = await startRpcServer(profile.transport, async (call, connection) => {
    const { method, params } = call
    count(calls, method)
    const use = blockUseOf(call)
    const isMisused = profile.byNumberOnly.includes(method) && isHash(use?.block)
    const refusal = refusalOf(profile, method) ?? (isMisused ? profile.dialect.invalidParams : undefined)
    if (refusal !== undefined) {
      count(notOffered, method)
      return fillIn(refusal, { method, namespace: method.split('_')[0] })
    }
    if (connection && /^eth_(un)?subscribe$/.test(method)) return subscribe(call, connection)
    const withheld = use && (await client.withhold(use))
    if (withheld === undefined) return client.respond(method, params)
    count(outOfReach, method)
    return withheld
  })
  const stop = () => {
    filter?.stop()
    return server.stop()
  }
  return { ...server, calls, notOffered, outOfReach, filter, stop }
}

async function peerPortOf(geth: string): Promise<number> {
  const { ports } = (await rpcCall(geth, 'admin_nodeInfo', [])).result as { ports: { listener: number } }
  return ports.listener
}

/** The P2P ports that a node may report in place of geth's. */
interface PeerPorts {
  /** An enode, or a port on which nothing listens. */
  readonly withoutSnap: string | number
  readonly filter: AddressFilter | undefined
}

class ProfiledClient {
  readonly #url: string
  readonly #profile: Profile
  readonly #ports: PeerPorts
  /** Block numbers by hash. */
  readonly #numbers = new Map<string, number>()

  constructor(url: string, profile: Profile, ports: PeerPorts) {
    this.#url = url
    this.#profile = profile
    this.#ports = ports
  }

  /** Returns the node's reply if it does not serve this use of a block, and otherwise undefined. */
  async withhold({ block, needs, isNullIfUnknown }: BlockUse): Promise<Reply | undefined> {
    const { windows, keepsSideChains, dialect } = this.#profile
    if (block === 'latest' || block === 'pending') return undefined
    const needsDepth = needs === 'body' ? Number.isFinite(windows.history) : needs !== 'header'
    const [found, head] = await Promise.all([
      this.#header(block),
      needsDepth ? this.#header('latest') : undefined,
    ])
    const words = { block, label: isHash(block) ? 'hash ' : '', number: found?.number }
    const unknown = isNullIfUnknown ? { result: null } : fillIn(dialect.unknownBlock, words)
    if (found === undefined) return unknown
    if (!keepsSideChains && isHash(block) && (await this.#header(toHex(found.number)))?.hash !== block)
      return unknown
    if (head === undefined) return undefined
    const depth = head.number - found.number
    // Nodes keep the genesis block when they prune history.
    if (needs === 'body')
      return depth > windows.history && found.number > 0 ? fillIn(dialect.prunedHistory, words) : undefined
    if (needs === 'proof' && depth > windows.proofs) return fillIn(dialect.beyondProofWindow, words)
    const stateDepth = needs === 'parentState' ? depth + 1 : depth
    return stateDepth > windows.state ? fillIn(dialect.prunedState, words) : undefined
  }

  async respond(method: string, params: readonly unknown[]): Promise<Reply> {
    const profile = this.#profile
    if (method === profile.admitsBy) return this.#admit(String(params[0]))

    switch (method) {
      case 'web3_clientVersion':
        return { result: profile.version }
      case 'admin_nodeInfo':
        return this.#reshaped(method, params, (info) => this.#nodeInfo(info))
      case 'debug_chainConfig':
        return this.#reshaped('admin_nodeInfo', [], (info) => configIn(profile.configs.debug, info))
      case 'eth_capabilities':
        return this.#reshaped(method, params, (real) => capabilitiesOf(profile, real))
      case 'debug_executionWitness':
      case 'debug_executionWitnessByBlockHash':
      case 'debug_executionWitnessByHash':
        return this.#reshaped('debug_executionWitness', params.slice(0, 1), (witness) =>
          profile.witnessHeaders === 'json' ? witness : withRlpHeaders(witness),
        )
      default:
        return this.#forward(method, params)
    }
  }

  async #admit(enode: string): Promise<Reply> {
    const host = /@([\d.]+):[1-9]\d*$/.exec(enode)?.[1]
    if (host === undefined) return this.#profile.dialect.invalidParams

    this.#ports.filter?.trustedHosts.add(host)
    return this.#forward('admin_addTrustedPeer', [enode])
  }

  #nodeInfo(real: Json): Json {
    const { version, configs, servesSnap } = this.#profile
    const { eth, snap } = real['protocols'] as { eth: Json; snap?: Json }
    const protocols = { eth: { ...eth, config: configIn(configs.nodeInfo, real) } }
    const atPort = (port: number): string => String(real['enode']).replace(/@.*/, `@127.0.0.1:${port}`)
    const { filter, withoutSnap } = this.#ports
    if (servesSnap) {
      const enode = filter ? atPort(filter.port) : real['enode']
      return { ...real, name: version, protocols: { ...protocols, snap }, enode }
    }

    const enode = typeof withoutSnap === 'string' ? withoutSnap : atPort(withoutSnap)
    const port = Number(new URL(enode).port)
    const ports = { discovery: port, listener: port }
    return { ...real, name: version, protocols, enode, ports, listenAddr: `127.0.0.1:${port}` }
  }

  async #reshaped(method: string, params: readonly unknown[], reshape: (real: Json) => Json): Promise<Reply> {
    const reply = await this.#forward(method, params)
    return reply.result ? { result: reshape(reply.result as Json) } : reply
  }

  async #forward(method: string, params: readonly unknown[]): Promise<Reply> {
    const reply = await rpcCall(this.#url, method, params)
    const { dialect } = this.#profile
    if (reply.error?.code === -32601) return fillIn(dialect.unknownMethod, { method })
    return (
      Object.entries(dialect.others).find(([start]) => reply.error?.message.startsWith(start))?.[1] ?? reply
    )
  }

  async #header(block: string): Promise<BlockId | undefined> {
    const known = this.#numbers.get(block)
    if (known !== undefined) return { number: known, hash: block }
    const method = isHash(block) ? 'eth_getHeaderByHash' : 'eth_getHeaderByNumber'
    const header = (await rpcCall(this.#url, method, [block])).result as Json | null | undefined
    if (!header) return undefined
    const number = Number(header['number'])
    const hash = String(header['hash'])
    this.#numbers.set(hash, number)
    return { number, hash }
  }
}

/** Returns the chain config in geth's `admin_nodeInfo`, in another execution client's form. */
function configIn(form: ConfigForm, info: Json): Json {
  const { config } = (info['protocols'] as { eth: { config: Json } }).eth
  const without = (keys: RegExp): Json =>
    Object.fromEntries(Object.entries(config).filter(([key]) => !keys.test(key)))
  switch (form) {
    case 'complete':
      return config
    case 'untilPrague':
      return without(/^(osaka|bpo\d+|amsterdam)Time$/)
    case 'noForks':
      return { chainId: config['chainId'], daoForkSupport: false, terminalTotalDifficultyPassed: false }
    case 'noMerge':
      return without(/^terminalTotalDifficulty/)
    case 'chainParameters':
      return {
        maxCodeSize: '0x6000',
        eip155Transition: '0x0',
        eip1559Transition: '0x0',
        eip4844TransitionTimestamp: toHex(Number(config['cancunTime'])),
        eip7702TransitionTimestamp: toHex(Number(config['pragueTime'])),
        terminalTotalDifficulty: '0x0',
      }
  }
}

function capabilitiesOf({ windows, capabilities }: Profile, real: Json): Json {
  const head = Number((real['head'] as Json)['number'])
  const within = (blocks: number): Json => ({
    disabled: false,
    oldestBlock: toHex(Math.max(0, head - blocks)),
    ...(Number.isFinite(blocks) && { deleteStrategy: { type: 'window', retentionBlocks: toHex(blocks) } }),
  })
  const ofState = (blocks: number): Json =>
    capabilities === 'accurate' ? within(blocks) : { disabled: true }
  const history = within(windows.history)
  return {
    head: real['head'],
    state: ofState(windows.state),
    stateproofs: ofState(Math.min(windows.proofs, windows.state)),
    ...Object.fromEntries(['tx', 'logs', 'receipts', 'blocks'].map((kind) => [kind, history])),
  }
}

function withRlpHeaders(witness: Json): Json {
  const headers = (witness['headers'] as Json[]).map((header) => hexOfBytes(headerFromJson(header).rlp))
  return { ...witness, headers }
}

/** Returns a function that relays a connection's subscriptions through its own WebSocket to geth. */
export function createSubscriptions(url: string): (call: Call, connection: Connection) => Promise<Reply> {
  const upstreams = new WeakMap<Connection, Promise<WebSocket>>()
  const waiting = new Map<number, (reply: Reply) => void>()
  let lastId = 0
  const open = async (connection: Connection): Promise<WebSocket> => {
    const socket = new WebSocket(url).on('close', connection.close).on('error', connection.close)
    socket.on('message', (data: Buffer) => {
      const message = JSON.parse(data.toString()) as Reply & { readonly id?: number }
      if (message.id === undefined) connection.send(message)
      else waiting.get(message.id)?.(message)
    })
    void connection.closed.then(() => socket.terminate())
    await once(socket, 'open')
    return socket
  }
  return async (call, connection) => {
    const upstream = upstreams.get(connection) ?? open(connection)
    upstreams.set(connection, upstream)
    const id = ++lastId
    const socket = await upstream
    const reply = new Promise<Reply>((resolve) => waiting.set(id, resolve))
    socket.send(JSON.stringify({ jsonrpc: '2.0', id, ...call }))
    const lost = connection.closed.then(() => failure(-32000, 'connection closed'))
    return Promise.race([reply, lost]).finally(() => waiting.delete(id))
  }
}

function fillIn(reply: Reply, words: Readonly<Record<string, unknown>>): Reply {
  if (reply.error === undefined) return reply
  const message = reply.error.message.replaceAll(/\$(\w+)/g, (_, name: string) => String(words[name]))
  return failure(reply.error.code, message)
}

type Counts = Map<string, number>

function count(counts: Counts, method: string): void {
  counts.set(method, (counts.get(method) ?? 0) + 1)
}
