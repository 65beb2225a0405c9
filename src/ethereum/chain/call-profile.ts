/** What masters and replicas exchange about portable calls (docs/internals/portable-calls.md). All of it is JSON. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'

/** What a node's responses to the probe have shown about calls at one block. */
export interface CallProfile {
  readonly block: BlockRef
  /** Covers all but the environment, and a gas cap that varies by block. Facts hold for one fingerprint. */
  readonly fingerprint: string
  /** The Ethereum fork that fits best. */
  readonly fork: 'osaka' | 'amsterdam' | 'prague' | 'cancun'
  /** What the node charges beyond that fork's prices. */
  readonly surcharges: readonly number[]
  /** The opcodes and precompiles that differ, as in `CLZ` and `0x5`, and `defaultGas` or `givenGas` if the gas at a call's start does. */
  readonly unconfirmed: readonly string[]
  /** The values of the opcodes that read the environment. `BLOCKHASH` is that of the previous block. */
  readonly environment: Readonly<Record<(typeof ENVIRONMENT)[number], Hex>>
  readonly gasCap: Hex
}

export const ENVIRONMENT = ['NUMBER', 'TIMESTAMP', 'COINBASE', 'PREVRANDAO', 'GASLIMIT', 'CHAINID', 'BASEFEE', 'BLOBBASEFEE', 'ORIGIN', 'BLOCKHASH'] as const // biome-ignore format: one table

/** A call for the node, with its outcome on Drover's EVM. */
export interface CallCheck {
  /** A `sample` has been served already. `callees` runs the driver, and has one fact for each row of its output. */
  readonly kind: 'sample' | 'call' | 'callees'
  readonly call: Readonly<Record<string, unknown>>
  readonly overrides?: object | undefined
  /** The most that it is expected to use at the node. */
  readonly gas: number
  readonly output: Hex
  readonly isRevert: boolean
  /** What an equal response confirms, or a sample's difference refutes. An empty text stands for a row that confirms nothing. */
  readonly facts: readonly string[]
  /** The facts about a sample's callees, which only another result refutes. */
  readonly callees?: readonly string[]
}

/** A replica's requests to a master. They are not valid method names, so no caller can have them forwarded. */
export const PORTABLE_METHODS = { report: 'portable.report', check: 'portable.check' } as const

/** `after` is the cursor of the last report. The master first probes `block`, if it can. */
export interface ReportRequest {
  readonly after?: ReportCursor | undefined
  readonly block?: BlockRef | undefined
}

/** `epoch` is new after each start of the master. */
export interface ReportCursor {
  readonly epoch: string
  readonly sequence: number
}

export interface PortableReport {
  readonly cursor: ReportCursor
  readonly isOff: boolean
  /** That of the node's head. */
  readonly fingerprint?: string | undefined
  /** Those since the cursor, and that of the requested block. */
  readonly profiles: readonly CallProfile[]
  /** All refuted facts, if they have changed since the cursor. */
  readonly refuted?: readonly string[] | undefined
}

/** The result lists the facts that are confirmed, or is `busy` while the node's budget is used up. */
export interface CheckRequest extends Pick<CallProfile, 'block' | 'fingerprint'> {
  readonly check: CallCheck
}
