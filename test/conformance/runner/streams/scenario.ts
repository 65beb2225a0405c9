/** A recorded scenario of geth-streams: what is done to a node, and every message that came back. */
import { readFileSync } from 'node:fs'

export type Hex = `0x${string}`

/** One step does one thing. */
export interface Step {
  /** Opens a WebSocket with this name. */
  readonly connect?: string
  readonly close?: string
  /** RLP of a block for engine_newPayload. */
  readonly import?: Hex
  /** For engine_forkchoiceUpdated. */
  readonly head?: Hex
  readonly safe?: Hex
  readonly finalized?: Hex
  /** A request or a batch. */
  readonly send?: unknown
  /** The WebSocket that sends it, or `http`. */
  readonly on?: string
  /** Messages that came before the next step. */
  readonly got?: readonly Message[]
}

export type Message = readonly [on: string, body: unknown]

export function readScenario(file: string): { readonly about: string; readonly steps: readonly Step[] } {
  return JSON.parse(readFileSync(file, 'utf8'))
}
