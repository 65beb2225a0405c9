/**
 * Builds synthetic chains of frames for tests. Parent hashes, block hashes, numbers and delta columns are
 * consistent. The blocks are never executed, so the roots in their headers are meaningless. To build a fork,
 * pass an explicit `parent` and a different `extra`.
 */
import type { Address, BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { logsBloom } from '#ethereum/chain/transaction/bloom.ts'
import type { AccountChange, Code, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import type { Frame, Level, Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { bigintTo, toHex, trimZeros, utf8 } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { ETHEREUM } from '#ethereum/chain/ethereum/rule-set.ts'

const CHAIN_ID = 31_337n
const GAS = 21_000n
const NO_PARENT = toHex(new Uint8Array(32)) as BlockHash

export interface NextBlock {
  /** The parent; by default the last built block. */
  readonly parent?: Frame | Pick<Genesis, 'header'>
  readonly accounts?: readonly AccountChange[]
  readonly slots?: readonly SlotChange[]
  readonly cleared?: readonly Address[]
  readonly codes?: readonly Code[]
  /** The logs of each transaction. The block gets one transaction for each list. */
  readonly logs?: readonly (readonly Log[])[]
  readonly withdrawals?: readonly Withdrawal[]
  readonly ommers?: readonly Header[]
  /** The header's extra data. Use it to give sibling blocks different hashes. */
  readonly extra?: string
  readonly level?: Level
  /** The RLP of the block access list (EIP-7928). The header then has Amsterdam's fields. */
  readonly accessList?: Uint8Array
  readonly stateRoot?: Uint8Array
}

export interface ChainBuilder {
  readonly genesis: Genesis
  readonly identity: StoreIdentity
  /** Builds a frame on top of `parent`, with the state changes that the caller supplies. */
  next(block?: NextBlock): Frame
}

export interface FirstBlock extends Partial<Pick<Genesis, 'accounts' | 'slots' | 'codes'>> {
  /** The first block's number. Tests set it to cross a boundary between block ranges in the store. */
  readonly number?: number
  readonly stateRoot?: Uint8Array
}

/** Creates a builder for a synthetic chain whose genesis has the given state. */
export function createChainBuilder(state: FirstBlock = {}): ChainBuilder {
  const genesis: Genesis = {
    config: {
      chainId: CHAIN_ID,
      schedule: { blocks: [], times: [] },
      json: {},
      unknownForks: [],
      rulesAt: () => ({ chainId: CHAIN_ID, fork: 'shanghai', set: ETHEREUM }),
      simulatedRules: () => ({ chainId: CHAIN_ID, fork: 'shanghai', set: ETHEREUM }),
    },
    header: makeHeader(NO_PARENT, state.number ?? 0, 'genesis', [], state.stateRoot),
    accounts: state.accounts ?? [],
    slots: state.slots ?? [],
    codes: state.codes ?? [],
  }

  let last: Frame | Pick<Genesis, 'header'> = genesis
  return {
    genesis,
    identity: {
      cluster: 'test',
      chainId: CHAIN_ID,
      genesisHash: genesis.header.hash,
      generation: 1,
      feed: 'test-feed',
    },
    next(block = {}) {
      const frame = makeFrame(headerOf(block.parent ?? last), block)
      last = frame
      return frame
    },
  }
}

/**
 * Returns the frame without preimages, as a source that knows only hashed keys would make it. A frame that
 * changes no key is returned as it is.
 */
export function withoutPreimages(frame: Frame): Frame {
  const { preimages: _, ...delta } = frame.delta
  return delta.accounts.count + delta.slots.count === 0 ? frame : { ...frame, delta }
}

export function headerOf(parent: Frame | Pick<Genesis, 'header'>): Header {
  return 'block' in parent ? parent.block.header : parent.header
}

function makeFrame(parent: Header, block: NextBlock): Frame {
  const number = parent.number + 1
  const logs = block.logs ?? []
  const transactions = logs.map((_, index) => makeTransaction(number, index, block.extra ?? ''))
  const delta = makeDelta({
    accounts: block.accounts ?? [],
    slots: block.slots ?? [],
    cleared: block.cleared ?? [],
    codes: block.codes ?? [],
  })

  const { accessList } = block
  const header = makeHeader(parent.hash, number, block.extra ?? '', logs.flat(), block.stateRoot)
  return {
    ...(accessList && { accessList }),
    block: {
      header: accessList === undefined ? header : withAccessList(header, accessList),
      transactions,
      senders: transactions.map((_, index) => makeAddress(0xa000 + index)),
      ommers: block.ommers ?? [],
      withdrawals: block.withdrawals ?? [],
    },
    receipts: transactions.map(
      ({ type }, index): Receipt => ({
        type,
        outcome: { status: index % 3 === 2 ? 0 : 1 },
        cumulativeGasUsed: BigInt(index + 1) * GAS,
        logs: logs[index] ?? [],
      }),
    ),
    delta,
    deltaHash: deltaHash(delta),
    senders: 'recovered',
    source: block.level === 'receipts' ? 'trace' : 'execute',
    level: block.level ?? 'root',
  }
}

function withAccessList(header: Header, accessList: Uint8Array): Header {
  return headerFromFields({
    ...header,
    blobGasUsed: 0n,
    excessBlobGas: 0n,
    parentBeaconBlockRoot: new Uint8Array(32),
    requestsHash: new Uint8Array(32),
    blockAccessListHash: keccak256(accessList),
    slotNumber: BigInt(header.number),
  })
}

function makeHeader(
  parentHash: BlockHash,
  number: number,
  extra: string,
  logs: readonly Log[] = [],
  stateRoot: Uint8Array = new Uint8Array(32),
): Header {
  return headerFromFields({
    parentHash,
    ommersHash: new Uint8Array(32),
    beneficiary: new Uint8Array(20),
    stateRoot,
    transactionsRoot: new Uint8Array(32),
    receiptsRoot: new Uint8Array(32),
    logsBloom: logsBloom(logs),
    difficulty: 0n,
    number,
    gasLimit: 30_000_000n,
    gasUsed: 0n,
    timestamp: 1_700_000_000 + 12 * number,
    extraData: utf8(extra),
    mixHash: new Uint8Array(32),
    nonce: new Uint8Array(8),
    baseFeePerGas: 7n,
    withdrawalsRoot: new Uint8Array(32),
  })
}

/**
 * A legacy transaction that is unique to its block. The first transaction of each block creates a contract.
 */
function makeTransaction(number: number, index: number, extra: string): Transaction {
  const integer = (value: bigint): Uint8Array => trimZeros(bigintTo(value, 32))
  return decodeTransaction(
    encodeRlp([
      integer(BigInt(index)),
      integer(7n),
      integer(GAS),
      index === 0 ? new Uint8Array() : makeAddress(0xb000 + index),
      integer(BigInt(number)),
      utf8(extra),
      integer(27n),
      integer(1n + BigInt(number)),
      integer(1n + BigInt(index)),
    ]),
  )
}

/** Returns the address whose big-endian value is `n`. */
export function makeAddress(n: number): Address {
  return bigintTo(BigInt(n), 20)
}
