/**
 * The format of a recorded geth-streams scenario: the actions applied to a node, and every message that it
 * sent back.
 */
import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { amended } from '#test/conformance/runner/amendments.ts'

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

interface Scenario {
  readonly about: string
  readonly steps: readonly Step[]
}

/** Reads a scenario, with the amendments to its responses. */
export function readScenario(file: string): Scenario {
  const scenario = JSON.parse(readFileSync(file, 'utf8')) as Scenario
  const amend = ([on, body]: Message): Message => {
    const name = `${basename(file, '.json')} ${(body as { readonly id?: number } | null)?.id}`
    return [on, JSON.parse(amended(name, JSON.stringify(body)))]
  }
  return {
    ...scenario,
    steps: scenario.steps.map((step) => (step.got ? { ...step, got: step.got.map(amend) } : step)),
  }
}
