/**
 * Builds the blocks of the simulated chain by executing them with revm. A block contains transfers, storage
 * writes to the test contract, withdrawals, or nothing.
 *
 * Blocks are cached by parent and content across all runs in this process, because building a block costs
 * more than everything that is later done with it.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Block, Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { type Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import {
  receiptsRootAndBloom,
  ommersHash,
  requestsHash,
  transactionsRoot,
  withdrawalsRoot,
} from '#ethereum/chain/block/roots.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import {
  decodeTransaction,
  encodeTransaction,
  signingHash,
} from '#ethereum/chain/transaction/transaction-rlp.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { assert } from '#base/lib/assert.ts'
import { bigintFrom, bigintTo, concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { type BlockJson, gasOf, jsonOf } from './block-json.ts'
import {
  amendContents,
  type Fork,
  type Forked,
  hasReachedFork,
  withIrregularChange,
  withNewField,
} from './fork.ts'
import { address, CHAIN_ID, CONFIG, contractAddress, privateKeyOf, sender, SENDERS } from './genesis.ts'
import { deltaBetween } from './model-diff.ts'
import { type Rhythm, secondsUntil } from './rhythm.ts'
import { genesisModel, type Model, nextModel, slotOf, type TransactionSpec } from './model.ts'
import { type StateTries, triesOf } from './state-tries.ts'

/** A block of the simulated chain, with all the data needed to serve requests about it. */
export interface BuiltBlock {
  readonly number: number
  readonly hash: BlockHash
  readonly parent: BuiltBlock | undefined
  readonly header: Header
  readonly block: Block
  readonly receipts: readonly Receipt[]
  readonly model: Model
  readonly state: MapState
  readonly tries: () => StateTries
  /** Addresses of the accounts read during the block's execution. */
  readonly reads: ReadonlySet<Hex>
  readonly json: BlockJson
  /** From the reference model. */
  readonly delta: Delta
  /** Undefined before the run's fork. */
  readonly forked: Forked | undefined
  /** True if executing the block under the rules from before the fork cannot reproduce it. */
  readonly breaksOldRules: boolean
}

const BASE_FEE = 7n
const GAS_PRICE = 10n
const GAS_LIMIT = 100_000n
const RECIPIENTS = 8
const SLOTS = 5
const TRANSACTIONS_MAX = 3
const CACHED_BLOCKS_MAX = 2_000

/** The order of secp256k1, and the x coordinate of its generator, whose y is even. */
const CURVE_ORDER = 0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141n
const GENERATOR_X = 0x79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798n

const beneficiary = address(0xfee)

/** Number of possible children of a block. Deliberately small, so that most blocks come from the cache. */
const VARIANTS = 4

export interface BlockBuilder {
  readonly genesis: Genesis
  readonly first: BuiltBlock
  /** Returns one of a few possible children of `parent`. Its timestamp follows the rhythm, unless the fork changes that. */
  next(parent: BuiltBlock, random: Prng, chain: Rhythm & { readonly fork?: Fork | undefined }): BuiltBlock
  /**
   * Clears the cache if it has grown large. Call it only between runs, because a run compares blocks by
   * identity.
   */
  trimCache(): void
}

export function createBlockBuilder(genesis: Genesis): BlockBuilder {
  const cache = new Map<string, BuiltBlock>()
  const first = genesisBlock(genesis)
  return {
    genesis,
    first,
    next(parent, random, { fork, ...rhythm }) {
      const seconds = secondsUntil(parent.number + 1, rhythm) - secondsUntil(parent.number, rhythm)
      const variant = random.between(1, VARIANTS)
      const point = { number: parent.number + 1, timestamp: parent.header.timestamp + seconds }
      const forked =
        fork && hasReachedFork(fork, point)
          ? { change: fork.change, age: (parent.forked?.age ?? -1) + 1 }
          : undefined
      const key = `${parent.hash} ${seconds} ${variant} ${forked?.change} ${forked?.age}`
      const known = cache.get(key)
      if (known !== undefined) return known
      const built = build(
        parent,
        bigintFrom(keccak256(concatBytes(fromHex(parent.hash), Uint8Array.of(variant)))),
        { seconds, forked },
      )
      cache.set(key, built)
      return built
    },
    trimCache() {
      if (cache.size >= CACHED_BLOCKS_MAX) cache.clear()
    },
  }
}

function genesisBlock(genesis: Genesis): BuiltBlock {
  const block: Block = { header: genesis.header, transactions: [], senders: [], ommers: [], withdrawals: [] }
  const model = genesisModel()
  return {
    number: 0,
    hash: genesis.header.hash,
    parent: undefined,
    header: genesis.header,
    block,
    receipts: [],
    model,
    state: MapState.fromGenesis(genesis),
    tries: once(() => triesOf(model)),
    reads: new Set(),
    json: jsonOf(block, []),
    delta: deltaBetween(model, model),
    forked: undefined,
    breaksOldRules: false,
  }
}

interface BuildOptions {
  readonly seconds: number
  readonly forked: Forked | undefined
}

/** Draws a child of `parent`, without the results of execution. The 256-bit number `entropy` determines it. */
function drawBlock(parent: BuiltBlock, entropy: bigint, { seconds, forked }: BuildOptions) {
  const draw = (bound: number): number => {
    const value = Number(entropy % BigInt(bound))
    entropy /= BigInt(bound)
    return value
  }
  const specs =
    draw(4) === 0 ? [] : Array.from({ length: 1 + draw(TRANSACTIONS_MAX) }, () => drawTransactionSpec(draw))
  const nonces = new Map(parent.model.nonces)
  const transactions = specs.map((spec) => transactionOf(spec, nonces))
  const withdrawals: Withdrawal[] =
    draw(3) === 0
      ? [
          {
            index: BigInt(parent.number),
            validatorIndex: 1n,
            address: address(0x77),
            amount: BigInt(1 + draw(9)),
          },
        ]
      : []
  const unproven: Block = {
    header: headerFromFields({
      ...childHeaderFields(parent.header, transactions, withdrawals, draw(1 << 16)),
      timestamp:
        parent.header.timestamp +
        (forked?.change === 'timestamps' && forked.age > 0 && draw(2) === 0 ? 0 : seconds),
      ...(forked?.change === 'prague' && { requestsHash: requestsHash([]) }),
    }),
    transactions,
    senders: specs.map(({ from }) => from),
    ommers: [],
    withdrawals,
  }
  return { specs, unproven }
}

/** Builds and executes a child of `parent`, and applies the fork to the result. */
function build(parent: BuiltBlock, entropy: bigint, options: BuildOptions): BuiltBlock {
  const { forked } = options
  const change = forked?.change ?? 'nothing'
  const { specs, unproven } = drawBlock(parent, entropy, options)
  const { view, reads } = recordReads(parent.state)
  const executed = executeBlock(unproven, rulesOf({ header: unproven.header, forked }), view)
  assert(executed.kind === 'executed', 'a simulated block must execute successfully')
  const original = { transactions: unproven.transactions, receipts: executed.receipts }
  const contents = amendContents(original, specs, change)
  const { transactions, receipts } = contents
  const { root, bloom } = receiptsRootAndBloom(receipts)
  const regular = nextModel(parent.model, {
    transactions: specs.map((spec, i) => ({ spec, gasUsed: gasOf(receipts, i) })),
    gasPrice: GAS_PRICE,
    baseFee: BASE_FEE,
    beneficiary,
    credits: (unproven.withdrawals ?? []).map((w) => ({
      address: w.address,
      wei: w.amount * 1_000_000_000n,
    })),
  })
  const model = forked === undefined ? regular : withIrregularChange(regular, forked)
  const tries = once(() => triesOf(model))
  const known = headerFromFields({
    ...unproven.header,
    transactionsRoot: transactionsRoot(transactions),
    gasUsed: receipts.at(-1)?.cumulativeGasUsed ?? 0n,
    receiptsRoot: root,
    logsBloom: bloom,
    stateRoot: tries().root,
  })
  const header = change === 'headerField' ? withNewField(known) : known
  const block: Block = { ...unproven, header, transactions }
  const delta = deltaBetween(parent.model, model)
  const state = copyOf(parent.state)
  state.applyDelta(delta)
  state.hashes.set(header.number, header.hash)
  return {
    number: header.number,
    hash: header.hash,
    parent,
    header,
    block,
    receipts,
    state,
    json: jsonOf(block, receipts),
    model,
    tries,
    // An irregular change may need any node of the parent's tries.
    reads:
      model === regular
        ? reads
        : new Set([toHex(contractAddress), ...reads, ...(model.balances.keys() as Iterable<Hex>)]),
    delta,
    forked,
    breaksOldRules: contents !== original || model !== regular || header !== known || change === 'prague',
  }
}

/** Returns the rules under which a block runs before its fork amends it. */
export function rulesOf({ header, forked }: Pick<BuiltBlock, 'header' | 'forked'>): Rules {
  const config = parseChainConfig(forked?.change === 'prague' ? { ...CONFIG, pragueTime: 0 } : CONFIG)
  return config.rulesAt(header.number, header.timestamp)
}

/** Memoizes `make` and defers the call, because few blocks need the value. */
function once<T>(make: () => T): () => T {
  let made: T | undefined
  return () => (made ??= make())
}

function drawTransactionSpec(draw: (bound: number) => number): TransactionSpec {
  const from = sender(draw(SENDERS))
  if (draw(2) === 0)
    return { kind: 'transfer', from, to: address(0x9000 + draw(RECIPIENTS)), wei: BigInt(1 + draw(1_000)) }
  return { kind: 'note', from, slot: 1 + draw(SLOTS), value: BigInt(draw(4)) }
}

/** Encodes and signs a transaction. ECDSA's secret nonce is always 1, so signing needs no curve arithmetic. */
function transactionOf(spec: TransactionSpec, nonces: Map<string, number>): Transaction {
  const from = toHex(spec.from)
  const nonce = nonces.get(from) ?? 0
  nonces.set(from, nonce + 1)
  const data =
    spec.kind === 'note' ? concatBytes(slotOf(spec.slot), bigintTo(spec.value, 32)) : new Uint8Array()
  const unsigned = {
    type: 0,
    chainId: CHAIN_ID,
    nonce: BigInt(nonce),
    gasPrice: GAS_PRICE,
    gasLimit: GAS_LIMIT,
    to: spec.kind === 'note' ? contractAddress : spec.to,
    value: spec.kind === 'note' ? 0n : spec.wei,
    data,
    v: CHAIN_ID * 2n + 35n,
    r: GENERATOR_X,
    s: 0n,
  } as const
  const s = (bigintFrom(signingHash(unsigned)) + GENERATOR_X * privateKeyOf(spec.from)) % CURVE_ORDER
  const signature = 2n * s < CURVE_ORDER ? { s } : { s: CURVE_ORDER - s, v: unsigned.v + 1n } // EIP-2
  return decodeTransaction(encodeTransaction({ ...unsigned, ...signature }))
}

function childHeaderFields(
  parent: Header,
  transactions: readonly Transaction[],
  withdrawals: readonly Withdrawal[],
  extra: number,
): Parameters<typeof headerFromFields>[0] {
  return {
    ...parent,
    parentHash: parent.hash,
    ommersHash: ommersHash([]),
    beneficiary,
    transactionsRoot: transactionsRoot(transactions),
    withdrawalsRoot: withdrawalsRoot(withdrawals),
    number: parent.number + 1,
    extraData: bigintTo(BigInt(extra), 2),
    baseFeePerGas: BASE_FEE,
  }
}

function copyOf(state: MapState): MapState {
  const copy = new MapState()
  for (const [key, account] of state.accounts) copy.accounts.set(key, account)
  for (const [key, words] of state.slots) copy.slots.set(key, new Map(words))
  for (const [key, bytes] of state.codes) copy.codes.set(key, bytes)
  for (const [number, hash] of state.hashes) copy.hashes.set(number, hash)
  return copy
}

/** Wraps `state` in a view that records every account read through it, for the block's witness. */
function recordReads(state: MapState): {
  readonly view: StateView
  readonly reads: ReadonlySet<Hex>
} {
  const reads = new Set<Hex>()
  const view: StateView = {
    account(address, out) {
      reads.add(toHex(address))
      return state.account(address, out)
    },
    slot: (address, slot, out) => state.slot(address, slot, out),
    hasStorage: (address) => state.hasStorage(address),
    slotKeys: (address) => state.slotKeys(address),
    code: (codeHash) => state.code(codeHash),
    blockHash: (number, out) => state.blockHash(number, out),
  }
  return { view, reads }
}
