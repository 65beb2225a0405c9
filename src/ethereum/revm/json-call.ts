/**
 * Finds the `eth_call` requests that the native build of the EVM can run from their text, without decoding them here.
 * The numbers and flags in this file are those of `crates/evm/src/json_call/`.
 */
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { EvmEnvironment, EvmOutcome } from './evm-values.ts'
import { nativeCode } from './module.ts'

const CALL_NUMBERS = 11
/** geth's default limit of a batch. */
const CALLS_MAX = 1_000
/** Shared, because each scan is read at once. */
const scanned = new Uint32Array(CALL_NUMBERS * CALLS_MAX)

/** The place of each part among a call's numbers, which have its start and its end. */
const PART = { request: 1, id: 3, block: 5, call: 7, input: 9 } as const
const IGNORES_FEES = 1
const LEGACY_FEES = 2
/** Up to this length, a loop makes a string faster than the decoder does. */
const SHORT_TEXT_BYTES = 16

/** How a request runs. */
export interface JsonCallLimits {
  readonly environment: EvmEnvironment
  /** At most `Number.MAX_SAFE_INTEGER`, or Infinity for 2^64 - 1. */
  readonly gasMax: number
  /** If true, it runs without its fees. Otherwise the environment's base fee must be 0 unless it has some. */
  readonly ignoresFees?: boolean
}

/** The outcome of a request. One that has returned without a guard has only its output, which the next run overwrites. */
export type JsonOutcome =
  | EvmOutcome
  | { readonly kind: 'output'; readonly output: Uint8Array }
  | { readonly kind: 'declined' }

/** Holds the bytes of a body for its calls, so that they can be replaced with a copy. */
export interface ScannedBody {
  bytes: Uint8Array
}

/** One request of a body. All its text is ASCII and valid JSON, but its hex may be invalid. */
export class ScannedCall {
  /** True if it pays for its gas. */
  readonly hasFees: boolean
  readonly #body: ScannedBody
  readonly #numbers: number[] = []

  constructor(body: ScannedBody, index: number) {
    this.#body = body
    for (let i = 0; i < CALL_NUMBERS; i++) this.#numbers.push(scanned[CALL_NUMBERS * index + i] as number)
    this.hasFees = this.#numbers[0] === 1
  }

  /** Returns a view of the request. */
  bytes(): Uint8Array {
    const { bytes } = this.#body
    const [from, to] = this.#range('request')
    return to - from === bytes.length ? bytes : bytes.subarray(from, to)
  }

  /** Returns the JSON of a part. That of the block is empty for `latest`. */
  text(part: 'request' | 'id' | 'block' | 'call'): string {
    return this.#text(...this.#range(part))
  }

  /** Returns the JSON of the call object with an empty input, and the bytes that this leaves out. */
  withoutInput(): { readonly text: string; readonly inputBytes: number } {
    const [from, to] = this.#range('call')
    const [inputFrom, inputTo] = this.#range('input')
    if (inputFrom === inputTo) return { text: this.#text(from, to), inputBytes: 0 }
    return {
      text: this.#text(from, inputFrom) + this.#text(inputTo, to),
      inputBytes: (inputTo - inputFrom) / 2,
    }
  }

  #range(part: keyof typeof PART): [from: number, to: number] {
    return [this.#numbers[PART[part]] as number, this.#numbers[PART[part] + 1] as number]
  }

  #text(from: number, to: number): string {
    const { bytes } = this.#body
    if (to - from > SHORT_TEXT_BYTES) return fromUtf8(bytes.subarray(from, to))

    let text = ''
    for (let at = from; at < to; at++) text += String.fromCharCode(bytes[at] as number)
    return text
  }
}

/** Lists the calls of a body. Returns none if it has any other request, or if this thread has no native EVM. */
export function scanCalls(body: ScannedBody): ScannedCall[] {
  const count = nativeCode()?.json?.scanCalls(body.bytes, scanned) ?? 0

  const calls: ScannedCall[] = []
  for (let i = 0; i < count; i++) calls.push(new ScannedCall(body, i))
  return calls
}

/** Returns the flags with which `call_json` runs a request. */
export function flagsOf({ environment, ignoresFees }: JsonCallLimits): number {
  return (ignoresFees ? IGNORES_FEES : 0) | (environment.legacyFees ? LEGACY_FEES : 0)
}
