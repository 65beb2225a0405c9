/**
 * What masters and replicas exchange about portable calls (docs/internals/portable-calls.md). All of it is JSON.
 *
 * Release 0.3.0 has the same methods with other contents. Its members use no profile of a later release, and the other way
 * round, so they forward their calls.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'

/** It is in each request for a report, in each report, and in the fingerprint. Release 0.3.0 sends none. */
export const PORTABLE_VERSION = 2

/** A replica's requests to a master. They are not valid method names, so no caller can have them forwarded. */
export const PORTABLE_METHODS = { report: 'portable.report', check: 'portable.check' } as const

/** What a node's responses to the probe have shown about calls at one block. */
export interface CallProfile {
  readonly block: BlockRef
  /** Covers all but the environment, the estimates, and a gas cap that varies by block. Facts hold for one fingerprint. */
  readonly fingerprint: string
  /** The Ethereum fork that fits best. */
  readonly fork: 'osaka' | 'amsterdam' | 'prague' | 'cancun'
  /** What the node charges beyond that fork's prices. */
  readonly surcharges: readonly number[]
  /**
   * What differs: opcodes and precompiles, as in `CLZ` and `0x5`; the snippets `value`, `halts` and `delegation`; and
   * `defaultGas` or `givenGas` for the gas at a call's start.
   */
  readonly unconfirmed: readonly string[]
  /** The values of the opcodes that read the environment. `BLOCKHASH` is that of the previous block. */
  readonly environment: Readonly<Record<(typeof ENVIRONMENT)[number], Hex>>
  readonly gasCap: Hex
  /** True if the node estimates gas as geth and reth do. */
  readonly hasEstimates: boolean
  /** True if the least gas for a call with much input is that of the fork (EIP-7623). */
  readonly hasGasFloor: boolean
  /** The forks that the node schedules after this block. No block borrows the profile across one. */
  readonly laterForks: readonly ScheduledFork[]
}

export const ENVIRONMENT = ['NUMBER', 'TIMESTAMP', 'COINBASE', 'PREVRANDAO', 'GASLIMIT', 'CHAINID', 'BASEFEE', 'BLOBBASEFEE', 'ORIGIN', 'BLOCKHASH'] as const // biome-ignore format: one table

/** An `eth_call` that both the node and Drover's EVM run. The addresses of its overrides are in lower case. */
export interface Program {
  readonly call: ProgramCall
  readonly overrides?: Readonly<Record<Hex, ProgramAccount>> | undefined
}

/** Drover's EVM reads the named fields, and runs the call without fees. */
export interface ProgramCall {
  readonly from?: Hex | undefined
  readonly to?: Hex | undefined
  readonly data?: Hex | undefined
  readonly gas?: Hex | undefined
  readonly value?: Hex | undefined
  readonly accessList?: readonly { readonly address: Hex; readonly storageKeys: readonly Hex[] }[] | undefined
  readonly [field: string]: unknown
}

export interface ProgramAccount {
  readonly code?: Hex | undefined
  readonly balance?: Hex | undefined
  readonly nonce?: Hex | undefined
  readonly state?: Readonly<Record<Hex, Hex>> | undefined
  readonly stateDiff?: Readonly<Record<Hex, Hex>> | undefined
}

/** A program with its outcome on Drover's EVM. */
export interface Comparison extends Program {
  readonly output: Hex
  readonly isRevert: boolean
  /** The gas that it has used there. */
  readonly gas: number
}

/** A call that has been served already, with the keys of what a difference may refute. */
export interface Sample extends Comparison {
  readonly kind: 'sample'
  readonly sender: string | undefined
  readonly recipient: string
  /** Runs the callees one by one, the innermost first. Its overrides add to the sample's. It is sent only after a difference. */
  readonly parts: (Comparison & { readonly callees: readonly string[] }) | undefined
}

/** A program whose equal outcome confirms facts. */
export interface Confirmation extends Comparison {
  readonly kind: 'confirmation'
  readonly facts: readonly string[]
  /** True if the program is the driver, with a row for each fact or one row for all. */
  readonly isDriver: boolean
  /** The key of a sender that a caller has chosen. If the node refuses that sender, the facts remain open. */
  readonly sender?: string | undefined
  /**
   * Set if the program could also differ for a reason that its caller controls. A difference is then recorded under this
   * key instead of the facts', so that it keeps no other caller from having them confirmed.
   */
  readonly failureKey?: string | undefined
}

export type CallCheck = Sample | Confirmation

/** The outcome of a confirmation. One that has failed is kept too, so that it is not repeated. */
export interface Fact {
  readonly key: string
  readonly isConfirmed: boolean
  /** The time for which it still holds. */
  readonly ttlMs: number
}

/** How long a fact holds, which bounds how long a change that leaves the fingerprint alone can last. */
export const FACT_MS = 3_600_000
/** A fact that is used in this last part of its time is confirmed again. */
export const RENEWAL_MS = 600_000

/** `after` is the cursor of the last report. The master first probes `block`, if it can. */
export interface ReportRequest {
  readonly version?: number
  readonly after?: ReportCursor | undefined
  readonly block?: BlockRef | undefined
  /** What a master has lost by its restart. It could not probe again the blocks that its node has pruned. */
  readonly restored?: readonly CallProfile[] | undefined
}

/** `epoch` is new after each start of the master. */
export interface ReportCursor {
  readonly epoch: string
  readonly sequence: number
}

export interface PortableReport {
  readonly version?: number
  readonly cursor: ReportCursor
  readonly isOff: boolean
  /** That of the node's head. */
  readonly fingerprint?: string | undefined
  /** Those since the cursor, and that of the requested block, or else those that this block could borrow. */
  readonly profiles: readonly CallProfile[]
  /** True if the requested block will get no profile, because the node refuses its probe or has another fingerprint there. */
  readonly isUnprobeable?: boolean | undefined
  /** Those since the cursor, which hold for `fingerprint`. */
  readonly facts?: readonly Fact[]
  /** The keys of all that samples have refuted, if they have changed since the cursor. */
  readonly refuted?: readonly string[] | undefined
}

/** The result lists what is known of the check's facts. It is empty if the check could not be made. */
export interface CheckRequest extends Pick<CallProfile, 'block' | 'fingerprint'> {
  readonly check: CallCheck
  /** The caller whose call needs the facts. */
  readonly caller?: CallerKey
}
