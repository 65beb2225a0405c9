/**
 * Finds the `eth_call` requests that the native build of the EVM can run from their text, without decoding
 * them here. Native code *scans* a request body, and reports for each call the offsets of its *parts*: the
 * whole request, its id, its block, its call object and that object's input. The numbers and flags in this
 * file are those of `crates/evm/src/json_call/`.
 */
import { fromUtf8 } from '#base/lib/bytes.ts'
import type { EvmEnvironment, EvmOutcome } from './evm-values.ts'
import { nativeCode } from './module.ts'

/**
 * How many numbers a scan writes for each call: a flag for fees, and the start and end of each of five parts.
 */
const CALL_NUMBERS = 11
/** geth's default limit of a batch. */
const CALLS_MAX = 1_000
/**
 * The output of a scan. One buffer is enough, because each scan's numbers are copied before the next begins.
 */
const scanned = new Uint32Array(CALL_NUMBERS * CALLS_MAX)

/** The index of each part's start offset among a call's numbers. Its end offset follows. */
const PART = { request: 1, id: 3, block: 5, call: 7, input: 9 } as const
const IGNORES_FEES = 1
const LEGACY_FEES = 2
/** Up to this length, a loop makes a string faster than the decoder does. */
const SHORT_TEXT_BYTES = 16

/** The environment and limits with which a request runs. */
export interface JsonCallLimits {
  readonly environment: EvmEnvironment
  /** The gas cap: at most `Number.MAX_SAFE_INTEGER`, or Infinity for 2^64 - 1. */
  readonly gasMax: number
  /**
   * If true, the call runs without its fees. Otherwise, a call that sets no fees needs an environment whose
   * base fee is 0.
   */
  readonly ignoresFees?: boolean
}

/**
 * The outcome of a request. A successful call has only its `output`, which the next run overwrites, unless it
 * ran as a portable call. `declined` means that the native code cannot run the request from its text.
 */
export type JsonOutcome =
  EvmOutcome | { readonly kind: 'output'; readonly output: Uint8Array } | { readonly kind: 'declined' }

/**
 * A request body that its scanned calls share. The calls do not hold the bytes themselves, so that the owner
 * of the body can replace `bytes` with a copy.
 */
export interface ScannedBody {
  bytes: Uint8Array
}

/** One request of a body. All its text is ASCII and valid JSON, but its hex may be invalid. */
export class ScannedCall {
  /** True if the call sets a gas price or fee cap, and so pays for its gas. */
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

  /** Returns the JSON of a part. The block's JSON is empty for `latest`. */
  text(part: 'request' | 'id' | 'block' | 'call'): string {
    return this.#text(...this.#range(part))
  }

  /** Returns the JSON of the call object with an empty input, and the size of the omitted input in bytes. */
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
