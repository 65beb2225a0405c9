/**
 * A bor node that replays the suite `bor-devnet`, which was recorded from bor 2.5.7. Blocks, receipts, the config and
 * the results of calls are the recorded ones. Which proofs, traces and trie nodes a cluster requests depends on its
 * guesses, so those come from the chain's states. Drover's EVM computes them, and each must have the recorded root.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { brotliDecompressSync } from 'node:zlib'
import '#test/support/wasm.ts'
import { blockFromJson } from '#ethereum/chain/block/block-json.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { serveTrie } from '#ethereum/chain/proof/testing/served-trie.ts'
import { slotLeaf } from '#ethereum/chain/trie/state-trie.ts'
import { type ServedState, snapDialer } from '#ethereum/devp2p/testing/snap-node.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { stateBeforeTransaction, replayBlock } from '#ethereum/evm/trace/block-session.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { equalBytes, bigintFrom, bigintTo, fromHex, fromUtf8, type Hex, toHex } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { answerProbe, isProbeRequest } from '#master/testing/answer-probe.ts'
import { createPrestateTracer } from '#replica/rpc/tracers/prestate-tracer.ts'
import { createTraceBudget } from '#replica/rpc/view/trace-output.ts'
import { methodNotFound } from '#ethereum/rpc/dialect/client-errors.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { JsonBytes } from '#ethereum/rpc/encode/json-bytes.ts'
import { testData } from '#test/support/prerequisites.ts'
import { listenRlpx } from '#test/support/rlpx-listener.ts'
import { type Call, type Connection, type Reply, startRpcServer } from '#test/support/rpc-server.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type StateView } from '#ethereum/chain/state-view.ts'

const STATE_SYNC_TYPE = 0x7f
/** At the end of the recording, bor had finalized the block that is this far below its head. */
const FINALITY_LAG = 2
const ZERO_WORD = toHex(new Uint8Array(32))

export type Exchange = Call & Reply

interface RecordedBlock {
  readonly block: { readonly hash: Hex; readonly stateRoot: Hex; readonly transactions: { hash: Hex }[] }
  readonly receipts: unknown
  readonly raw: Hex
  readonly rawReceipts: unknown
}

/** A recorded block with its state. */
interface ChainBlock extends RecordedBlock {
  readonly number: number
  readonly state: MapState
  readonly tries: ServedState
  /** Absent in block 0. */
  readonly executed?: { readonly block: Block; readonly rules: Rules; readonly deltaHash: Hex }
}

export type Recording = ReturnType<typeof readRecording>

/** Reads the suite, and executes its chain from the genesis. */
export function readRecording() {
  const read = (name: string): string =>
    brotliDecompressSync(readFileSync(join(testData('bor-devnet'), `${name}.json.br`))).toString()
  const genesisText = read('genesis')
  const genesis = parseGenesis(genesisText)
  const view = MapState.fromGenesis(genesis)
  const execute = ({ block: json, raw }: RecordedBlock) => {
    const block = blockFromJson(json, json.hash as never, raw)
    const rules = genesis.config.rulesAt(block.header.number, block.header.timestamp)
    const result = executeBlock(block, rules, view)
    assert.ok(result.kind === 'executed')
    view.applyDelta(result.delta)
    view.hashes.set(block.header.number, json.hash)
    return { block, rules, deltaHash: toHex(result.deltaHash) }
  }
  const blocks = (JSON.parse(read('blocks')) as RecordedBlock[]).map((recorded, number): ChainBlock => {
    if (number === 0) assert.equal(genesis.header.hash, recorded.block.hash)
    const executed = number === 0 ? {} : { executed: execute(recorded) }
    const tries = triesOf(view)
    assert.equal(toHex(tries.accounts.root), recorded.block.stateRoot, `state root of block ${number}`)
    return {
      ...recorded,
      ...executed,
      number,
      tries,
      state: Object.assign(new MapState(), structuredClone(view)),
    }
  })
  const [answers, exchanges] = ['answers', 'exchanges'].map((name) => JSON.parse(read(name)) as Exchange[])
  return { genesisText, blocks, answers: answers ?? [], exchanges: exchanges ?? [] }
}

function triesOf({ accounts, slots }: MapState): ServedState {
  const storages: ServedState['storages'] = new Map(
    [...accounts.keys()].map((address) => [
      toHex(hashOf(address)),
      serveTrie(
        Array.from(slots.get(address) ?? [], ([key, value]) => ({
          key: hashOf(key),
          value: slotLeaf(value) ?? assert.fail(),
        })),
      ),
    ]),
  )
  const leaves = Array.from(accounts, ([address, { nonce, balance, codeHash }]) => {
    const { root } = storages.get(toHex(hashOf(address))) ?? assert.fail()
    return { key: hashOf(address), value: encodeRlp([rlpOf(nonce), rlpOf(balance), root, codeHash]) }
  })
  return { accounts: serveTrie(leaves), storages }
}

const hashOf = (key: string): Uint8Array => keccak256(fromHex(key))
const slotKey = (slot: unknown): Hex => toHex(bigintTo(BigInt(slot as string), 32))
const failure = (message: string): Reply => ({ error: { code: -32_000, message } })

export interface RecordedBor {
  /** The address in the form that `--client` takes. */
  readonly url: string
  /** All calls so far. */
  readonly calls: readonly Call[]
  /** Whether the P2P port serves states. */
  servesSnap: boolean
  moveHead(number: number): void
  /** Restarts the node with other overrides for `config.bor`. */
  upgrade(bor: object): void
  stop(): void
}

/**
 * Starts the node at block 1.
 *
 * @param bor overrides for `config.bor` in `admin_nodeInfo`
 */
export async function startRecordedBor(recording: Recording, bor: object = {}): Promise<RecordedBor> {
  const { blocks } = recording
  let head = 1
  const connections = new Set<Connection>()
  const subscribers = new Set<Connection>()
  const peerPort = await listenRlpx(
    snapDialer(
      {
        genesisHash: blocks[0]?.block.hash ?? assert.fail(),
        capabilities: ['eth/68', 'eth/69', 'snap/1'],
        keepsDifficulty: true,
        stateOf: (root) =>
          blocks.find(({ block, number }) => node.servesSnap && number <= head && block.stateRoot === root)
            ?.tries,
        codeOf: (hash) => blocks[head]?.state.codes.get(hash),
        pageSize: () => 1_024,
        delayMs: () => 0,
      },
      createClock(),
    ),
  )
  const numberOf = (key: unknown): number => {
    if (key === 'latest') return head
    return key === 'finalized' ? head - FINALITY_LAG : Number(key)
  }
  const find = (selector: unknown): ChainBlock | undefined => {
    const { blockHash, blockNumber } = Object(selector) as Record<string, unknown>
    const key = blockHash ?? blockNumber ?? selector
    const number = numberOf(key)
    return blocks.find((one) => one.number <= head && (one.block.hash === key || one.number === number))
  }
  const recorded = indexAnswers(recording)
  const info = structuredClone(recorded({ method: 'admin_nodeInfo', params: [] })?.result) as {
    enode: string
    protocols: { eth: { config: { bor: object } } }
  }
  info.enode = peerPort.enode
  const { config } = info.protocols.eth
  const recordedBor = config.bor
  config.bor = { ...recordedBor, ...bor }
  const methods = chainMethods(find)
  const calls: Call[] = []
  const server = await startRpcServer('ipc', (call, connection) => {
    const { method, params } = call
    calls.push(call)
    if (connection) connections.add(connection)
    if (method === 'admin_nodeInfo') return { result: info }
    // The recording is older than the probe of the node's EVM.
    if (isProbeRequest(method, params)) {
      const header = headerFromJson(find(params[1])?.block)
      const rules = parseGenesis(recording.genesisText).config.rulesAt(header.number, header.timestamp)
      return { result: answerProbe(method, params, { header, rules }) }
    }
    if (method === 'eth_subscribe' && params[0] === 'newHeads' && connection) subscribers.add(connection)
    return methods[method]?.(...params) ?? recorded(call) ?? unrecorded(call)
  })
  const subscription = recorded({ method: 'eth_subscribe', params: ['newHeads'] })?.result
  const node: RecordedBor = {
    url: server.url,
    calls,
    servesSnap: true,
    moveHead(number) {
      head = number
      const params = { subscription, result: { ...blocks[head]?.block, transactions: undefined } }
      for (const one of subscribers) one.send({ jsonrpc: '2.0', method: 'eth_subscription', params })
    },
    upgrade(overrides) {
      config.bor = { ...recordedBor, ...overrides }
      for (const one of connections) one.close()
    },
    stop() {
      server.stop()
      peerPort.stop()
    },
  }
  return node
}

/** Returns a function that finds the recorded answer to a call, whether it names its block by number or by hash. */
function indexAnswers({ blocks, answers, exchanges }: Recording): (call: Call) => Reply | undefined {
  const numbers = new Map<unknown, string>(
    blocks.map(({ block, number }) => [block.hash, quantityText(number)]),
  )
  const keyOf = ({ method, params }: Call): string =>
    // A master states bor's default timeout, which the recording leaves out.
    JSON.stringify([method, params], (name, value) =>
      name === 'timeout' && value === '5s' ? undefined : (numbers.get(value?.blockHash ?? value) ?? value),
    )
  const byCall = new Map([...exchanges, ...answers].map((exchange) => [keyOf(exchange), exchange]))
  return (call) => byCall.get(keyOf(call))
}

function unrecorded({ method, params: [first] }: Call): Reply {
  // A master tests for Osaka's CLZ, and then runs the same code with ISZERO.
  const code = method === 'eth_call' ? String((first as { data?: unknown }).data) : ''
  if (code.startsWith('0x60011e')) return failure('invalid opcode: CLZ')
  if (code.startsWith('0x600115')) return { result: ZERO_WORD }
  if (method === 'eth_getTransactionReceipt' || method === 'eth_getTransactionByHash') return { result: null }
  return /^eth_(call|createAccessList|estimateGas)$/.test(method)
    ? failure('this call was not recorded')
    : { error: methodNotFound(method) }
}

type Methods = Partial<Record<string, (...params: unknown[]) => Reply | undefined>>

function chainMethods(find: (selector: unknown) => ChainBlock | undefined): Methods {
  const at = (
    selector: unknown,
    read: (block: ChainBlock) => unknown,
    otherwise = failure('header not found'),
  ) => {
    const block = find(selector)
    return block === undefined ? otherwise : { result: read(block) }
  }
  const blockJson = (selector: unknown, isFull: unknown): Reply =>
    at(
      selector,
      ({ block }) =>
        isFull ? block : { ...block, transactions: block.transactions.map(({ hash }) => hash) },
      selector === 'safe' || selector === 'finalized'
        ? failure(`${selector} block not found`)
        : { result: null },
    )
  const account = ({ state }: ChainBlock, address: unknown) =>
    state.accounts.get(String(address).toLowerCase())
  const word = ({ state }: ChainBlock, address: unknown, slot: unknown) =>
    state.slots.get(String(address).toLowerCase())?.get(slotKey(slot)) ?? new Uint8Array(32)
  const proofOf = (block: ChainBlock, address: Hex, slots: readonly Hex[]) => {
    const { nonce = 0, balance = 0, codeHash } = account(block, address) ?? {}
    const storage = block.tries.storages.get(toHex(hashOf(address)))
    return {
      address,
      accountProof: block.tries.accounts.proof(hashOf(address)).map((node) => toHex(node)),
      balance: quantityText(balance),
      codeHash: codeHash ? toHex(codeHash) : ZERO_WORD,
      nonce: quantityText(nonce),
      storageHash: storage ? toHex(storage.root) : ZERO_WORD,
      storageProof: slots.map((key) => ({
        key,
        value: quantityText(bigintFrom(word(block, address, key))),
        proof: storage?.proof(hashOf(slotKey(key))).map((node) => toHex(node)) ?? [],
      })),
    }
  }
  return {
    eth_blockNumber: () => at('latest', ({ number }) => quantityText(number)),
    eth_getBlockByNumber: blockJson,
    eth_getBlockByHash: blockJson,
    eth_getBlockReceipts: (selector) => at(selector, ({ receipts }) => receipts, { result: null }),
    debug_getRawBlock: (selector) => at(selector, ({ raw }) => raw),
    debug_getRawReceipts: (selector) => at(selector, ({ rawReceipts }) => rawReceipts),
    eth_getBalance: (address, selector) =>
      at(selector, (block) => quantityText(account(block, address)?.balance ?? 0)),
    eth_getTransactionCount: (address, selector) =>
      at(selector, (block) => quantityText(account(block, address)?.nonce ?? 0)),
    eth_getStorageAt: (address, slot, selector) => at(selector, (block) => toHex(word(block, address, slot))),
    eth_getCode: (address, selector) =>
      at(selector, (block) => {
        const hash = account(block, address)?.codeHash
        return toHex((hash && block.state.code(hash)) ?? new Uint8Array(0))
      }),
    eth_getProof: (address, slots, selector) =>
      at(selector, (block) => proofOf(block, address as Hex, slots as Hex[])),
    debug_traceBlockByHash(hash, options) {
      const { tracer, tracerConfig = {} } = options as { tracer?: string; tracerConfig?: object }
      if (tracer !== 'prestateTracer') return undefined
      return at(hash, (block) => prestates(block, find(block.number - 1) ?? assert.fail(), tracerConfig))
    },
  }
}

/**
 * Traces a block with geth's prestate tracer, which bor has. It sees neither the account that receives the base fee, nor
 * system calls, nor `blockAlloc`. It sees the events of a state sync, as in bor 2.10. No such trace was recorded.
 */
function prestates({ executed, state }: ChainBlock, parent: ChainBlock, config: object): unknown {
  const { block, rules } = executed ?? assert.fail()
  const { spec, chain } = environmentOf(block.header, rules, 'transaction')
  const replay = { block, rules, view: parent.state, pace: unpaced }
  const last = block.transactions.length - 1
  const beforeSync =
    block.transactions[last]?.type === STATE_SYNC_TYPE && stateBeforeTransaction(replay, last)
  const synced = beforeSync && 'view' in beforeSync && { pre: {}, post: eventWrites(beforeSync.view, state) }
  return replayBlock(replay, (next) =>
    block.transactions.map(({ type, hash, gasLimit: gas }) => {
      if (type === STATE_SYNC_TYPE) return { txHash: toHex(hash), result: synced }
      const out = new JsonBytes()
      const tracer = createPrestateTracer(config, {
        traced: { gas, spec, chain },
        budget: createTraceBudget(),
        out,
      })
      const outcome = next(tracer.watcher)
      assert.ok('gasUsed' in outcome)
      tracer.write({ ...outcome, isFailed: outcome.kind !== 'success' })
      return { txHash: toHex(hash), result: JSON.parse(fromUtf8(out.view())) }
    }),
  )
}

/** Lists the balances and slots that differ after a state sync. The code of `blockAlloc` is left out. */
function eventWrites(before: StateView, after: MapState): object {
  const account = new Uint8Array(72)
  const word = new Uint8Array(32)
  const changed = Array.from(after.accounts, ([address, { balance }]) => {
    const slots = [...(after.slots.get(address) ?? [])].filter(([key, value]) => {
      before.slot(fromHex(address), fromHex(key), word.fill(0))
      return !equalBytes(word, value)
    })
    before.account(fromHex(address), account.fill(0))
    if (slots.length === 0 && bigintFrom(account.subarray(8, 40)) === balance) return []
    const storage = Object.fromEntries(slots.map(([key, value]) => [key, toHex(value)]))
    return [[address, { balance: quantityText(balance), storage }] as const]
  })
  return Object.fromEntries(changed.flat())
}
