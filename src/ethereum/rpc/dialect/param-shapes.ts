/**
 * The shapes of JSON-RPC parameters: which field holds which kind of value, such as an address or a quantity.
 * Given a function that rewrites each kind of value, this file builds the function that rewrites a whole
 * parameter of any method. lenient-values.ts uses that to convert reth's forms to geth's, and
 * client-params.ts to make every node read a call alike.
 */
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import type { Signature, TypeName } from '#ethereum/rpc/methods/signature.ts'

/** Rewrites one JSON value. It returns a value of an unexpected type unchanged. */
export type Rewrite = (value: unknown) => unknown

export const unchanged: Rewrite = (value) => value

export interface ValueRewrites {
  readonly quantity: Rewrite
  readonly bytes: Rewrite
  readonly address: Rewrite
  readonly hash: Rewrite
  /** A storage key of any length. */
  readonly slot: Rewrite
  /** A storage key where geth requires 32 bytes. */
  readonly paddedSlot: Rewrite
  readonly blockNumber: Rewrite
  /** A withdrawal of a simulated block. */
  readonly withdrawal?: Rewrite
  /**
   * Returns the rewrite of an object with these fields.
   *
   * @param rethOnly the fields that reth reads and geth ignores, each with geth's name for it if there is one
   */
  struct(
    fields: Readonly<Record<string, Rewrite>>,
    rethOnly?: Readonly<Record<string, string | undefined>>,
  ): Rewrite
}

/** Returns a function that finds the rewrite of a parameter. */
export function createParamRewrites(values: ValueRewrites): (param: Signature['params'][number]) => Rewrite {
  const { quantity, bytes, address, hash, slot, paddedSlot, blockNumber, struct } = values

  const eip1898 = struct({ blockNumber, blockHash: hash, requireCanonical: unchanged })
  const block: Rewrite = (value) => {
    if (typeof value === 'number') return blockNumber(value)
    if (typeof value !== 'string') return eip1898(value)
    return value.length === 66 ? hash(value) : blockNumber(value)
  }

  const call = struct(
    {
      from: address,
      to: address,
      gas: quantity,
      gasPrice: quantity,
      maxFeePerGas: quantity,
      maxPriorityFeePerGas: quantity,
      maxFeePerBlobGas: quantity,
      value: quantity,
      nonce: quantity,
      chainId: quantity,
      data: bytes,
      input: bytes,
      accessList: listOf(struct({ address, storageKeys: listOf(hash) })),
      blobVersionedHashes: listOf(hash),
      blobs: listOf(bytes),
      commitments: listOf(bytes),
      proofs: listOf(bytes),
      authorizationList: listOf(
        struct(
          { chainId: quantity, address, nonce: quantity, yParity: quantity, r: quantity, s: quantity },
          { v: 'yParity' },
        ),
      ),
    },
    { type: undefined },
  )

  const stateOverrides = mapOf(
    address,
    struct({
      nonce: quantity,
      balance: quantity,
      code: bytes,
      state: mapOf(hash, hash),
      stateDiff: mapOf(hash, hash),
      movePrecompileToAddress: address,
    }),
  )

  const blockFields = {
    number: quantity,
    difficulty: quantity,
    time: quantity,
    gasLimit: quantity,
    feeRecipient: address,
    prevRandao: hash,
    baseFeePerGas: quantity,
    blobBaseFee: quantity,
    beaconRoot: hash,
    withdrawals: listOf(values.withdrawal ?? unchanged),
  }
  const rethBlockNames = {
    blockNumber: 'number',
    timestamp: 'time',
    coinbase: 'feeRecipient',
    random: 'prevRandao',
    baseFee: 'baseFeePerGas',
    parentBeaconBlockRoot: 'beaconRoot',
  }
  const blockOverrides = struct(blockFields, { ...rethBlockNames, blockHash: undefined })

  /**
   * Rewrites the parameter of `eth_callMany` that selects its block and transaction index. It keeps only
   * these two fields, which reth reads, because a gateway might mistake another field for the block.
   */
  const stateContext: Rewrite = (value) => {
    if (!isPlainObject(value)) return value
    const { blockNumber: selector, transactionIndex } = value as Readonly<Record<string, unknown>>
    return { blockNumber: block(bareBlock(selector)), transactionIndex }
  }

  const traceBound: Rewrite = (value) => quantity(blockNumber(value))
  const byType: Readonly<Partial<Record<TypeName, Rewrite>>> = {
    address,
    block,
    bytes,
    call,
    filter: struct({
      blockHash: hash,
      fromBlock: blockNumber,
      toBlock: blockNumber,
      address: oneOrMany(address),
      topics: listOf(oneOrMany(hash)),
    }),
    hash,
    number: blockNumber,
    quantity,
    slot,
    stateContext,
    stateFilter: struct({
      fromBlock: blockNumber,
      toBlock: blockNumber,
      address: oneOrMany(address),
      slots: listOf(slot),
    }),
    traceFilter: struct({
      fromBlock: traceBound,
      toBlock: traceBound,
      fromAddress: listOf(address),
      toAddress: listOf(address),
    }),
  }

  /** The rewrites of the parameters whose type is only `object`, by name. */
  const byName: Readonly<Record<string, Rewrite>> = {
    overrides: stateOverrides,
    blockOverrides,
    options: struct({
      stateOverrides,
      blockOverrides,
      txIndex: quantity,
      ...asGiven('tracer', 'tracerConfig', 'timeout', 'limit'),
      ...asGiven('enableMemory', 'disableStack', 'disableStorage', 'enableReturnData'),
    }),
    simulation: struct({
      blockStateCalls: listOf(struct({ blockOverrides, stateOverrides, calls: listOf(call) })),
      ...asGiven('traceTransfers', 'validation', 'returnFullTransactions'),
    }),
    bundles: struct({
      transactions: listOf(call),
      blockOverride: struct({ ...blockFields, blockHash: mapOf(unchanged, hash) }, rethBlockNames),
    }),
    slots: mapOf(address, listOf(paddedSlot)),
    /** Each element is a call and its trace types. */
    calls: (pair) => (Array.isArray(pair) && pair.length > 0 ? pair.with(0, call(pair[0])) : pair),
    receipts: struct({ transactionHashes: listOf(hash) }),
  }

  return ({ name, type, isList }) => {
    // Leave a filter's id unchanged, because it is opaque, and a leading zero is part of it.
    const ofType = name === 'id' ? undefined : byType[type]
    const rewrite = (type === 'object' ? byName[name] : ofType) ?? unchanged
    return isList ? listOf(rewrite) : rewrite
  }
}

/**
 * Replaces an EIP-1898 object with its hash or number, because a gateway cannot pin a block that is nested in
 * two objects.
 */
function bareBlock(value: unknown): unknown {
  if (!isPlainObject(value)) return value
  const { blockHash, blockNumber } = value as Readonly<Record<string, unknown>>
  return blockHash != null && blockNumber != null ? value : (blockHash ?? blockNumber ?? value)
}

function asGiven(...names: readonly string[]): Readonly<Record<string, Rewrite>> {
  return Object.fromEntries(names.map((name) => [name, unchanged]))
}

function listOf(rewrite: Rewrite): Rewrite {
  return (value) => (Array.isArray(value) ? value.map((each) => rewrite(each)) : value)
}

/** Returns the rewrite of a field that holds either one value or a list of them. */
function oneOrMany(rewrite: Rewrite): Rewrite {
  return (value) => {
    const one = rewrite(value)
    return one === value ? listOf(rewrite)(value) : one
  }
}

function mapOf(key: Rewrite, rewrite: Rewrite): Rewrite {
  return (value) => {
    if (!isPlainObject(value)) return value

    // Give a repeated key its last position, because the last of all spellings of an address or slot wins.
    const entries = new Map<unknown, unknown>()
    for (const [given, each] of Object.entries(value)) {
      const name = key(given)
      entries.delete(name)
      entries.set(name, rewrite(each))
    }
    return Object.fromEntries(entries)
  }
}
