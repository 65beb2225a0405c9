/**
 * The format of a recorded geth-streams scenario: the actions applied to a node, and every message that it
 * sent back.
 */
import { readFileSync } from 'node:fs'

export type Hex = `0x${string}`

/** Each step performs exactly one action. */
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
  /** The messages received before the next step. */
  readonly got?: readonly Message[]
}

export type Message = readonly [on: string, body: unknown]

export function readScenario(file: string): { readonly about: string; readonly steps: readonly Step[] } {
  return JSON.parse(readFileSync(file, 'utf8'))
}
