/**
 * A node's dialect: the ways in which its successful responses differ from geth's. Each such way is a
 * *trait*. A master observes them (master/profile/probe-dialect.ts) and announces them with the node's
 * settings, and replicas then respond alike.
 */

/** The bit of each trait. Bits are part of the feed's format, so a new trait takes a new one. */
const BITS = {
  /** Transactions lack `blockTimestamp`. */
  noTransactionTimestamp: 1 << 0,
  /** OP Stack deposits have `yParity`, and lack `to` if they create a contract. */
  depositParity: 1 << 1,
  /**
   * A deposit counts as an ordinary transaction: its receipt has the L1 fee fields, and it is traced as in
   * op-revm, the EVM of op-reth.
   */
  ordinaryDeposits: 1 << 2,
  /** prestateTracer omits `codeHash`. */
  noCodeHash: 1 << 3,
  /** prestateTracer lists every account and slot that the EVM has loaded, even an empty account. */
  loadedPrestate: 1 << 4,
  /** The prestate of a call lacks the fee recipients. */
  noCallFeeRecipient: 1 << 5,
  /** Traced logs lack `index`. */
  noLogIndex: 1 << 6,
  /** The `index` of a traced log counts the logs of its transaction, including the reverted ones. */
  logIndexInTransaction: 1 << 7,
  /** flatCallTracer returns the traces of `trace_transaction`. */
  parityFlatCalls: 1 << 8,
  /** `eth_fillTransaction` omits the fees that geth sets to null, and names a legacy transaction's chain. */
  noNullFees: 1 << 9,
  /** `eth_fillTransaction` leaves no room for the base fee to rise. */
  noFeeHeadroom: 1 << 10,
  /** A header has the `size` of its block. */
  headerSize: 1 << 11,

  // The traits of `trace_*` in reth's format and of `eth_callMany` are differences from reth 2.5.1.

  /** `trace_get` takes a trace address instead of a position in the list. */
  traceGetByAddress: 1 << 12,
  /** Every halt has Parity's label, such as `Stack underflow`, and none has revm's name. */
  parityErrors: 1 << 13,
  /** A creation that reverts has the result of a call. */
  revertedCreationOutput: 1 << 14,
  /** A SELFDESTRUCT has its addresses and balance even if it changes nothing (EIP-6780). */
  selfDestructToSelf: 1 << 15,
  /** `stateDiff` marks every new account with `+` and every deleted one with `-`, and shows delegations. */
  addedAndRemovedAccounts: 1 << 16,
  /** `vmTrace` has the effects of each instruction, instead of the gas and the memory before it. */
  vmTraceEffects: 1 << 17,
  /** The result of `trace_replayTransaction` has `transactionHash`. */
  replayHasHash: 1 << 18,
  /** The replay of an unknown transaction is null, and that of an unknown block fails, instead of the reverse. */
  unknownReplayIsNull: 1 << 19,
  /** The default `mode` of `trace_filter` is `intersection`. */
  filterIntersects: 1 << 20,
  /** `trace_callMany` takes overrides. */
  callManyOverrides: 1 << 21,
  /** The calls of `eth_callMany` and of `trace_callMany` share one gas cap. */
  sharedGasCap: 1 << 22,
  /** `eth_callMany` describes a panic as geth does. */
  gethPanics: 1 << 23,
  /** `eth_callMany` has the halts of evm2, where a DUP can underflow, and memory is charged before its limit applies. */
  evm2Halts: 1 << 24,
  /** `trace_filter` starts at the latest block by default, and takes a `blockHash`. */
  filterFromHead: 1 << 25,
} as const

export type DialectTrait = keyof typeof BITS
export const DIALECT_TRAITS = Object.keys(BITS) as readonly DialectTrait[]

/** A set of traits, as the sum of their bits. */
export type Dialect = number
export const GETH_DIALECT: Dialect = 0

/**
 * Whether a node's responses have shown each trait. A trait has no entry if the responses are no evidence
 * either way.
 */
export type ObservedTraits = Readonly<Partial<Record<DialectTrait, boolean>>>

/** Returns whether a dialect has a trait. */
export function inDialect(dialect: Dialect | undefined, trait: DialectTrait): boolean {
  return ((dialect ?? GETH_DIALECT) & BITS[trait]) !== 0
}

/** Returns the dialect with the observed traits added or removed. */
export function withTraits(dialect: Dialect, observed: ObservedTraits): Dialect {
  return DIALECT_TRAITS.reduce((sum, trait) => {
    if (observed[trait] === undefined) return sum
    return observed[trait] ? sum | BITS[trait] : sum & ~BITS[trait]
  }, dialect)
}

/** Returns the set of traits that a node lacks, updated with what has been observed. */
export function withAbsentTraits(absent: Dialect, observed: ObservedTraits): Dialect {
  const opposite = Object.entries(observed).map(([trait, isPresent]) => [trait, !isPresent])
  return withTraits(absent, Object.fromEntries(opposite))
}

/**
 * Returns the traits that some node has shown and no node was seen to lack. Where nodes differ, replicas thus
 * respond as geth does. A node that has shown nothing about a trait does not affect it.
 */
export function commonDialect(
  nodes: readonly { readonly dialect?: Dialect; readonly absentTraits?: Dialect }[],
): Dialect {
  const shown = nodes.reduce((bits, { dialect = 0 }) => bits | dialect, 0)
  return nodes.reduce((bits, { absentTraits = 0 }) => bits & ~absentTraits, shown)
}
