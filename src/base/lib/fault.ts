/**
 * Fault, the error type for operational failures: something outside the program is wrong, such as a disk, a
 * peer, an option or a record. Bugs are assertions (`assert.ts`), and expected outcomes are returned as
 * unions.
 */
import type { FaultCode } from './fault-codes.ts'

/** An operational failure with a stable `code`, a message for the operator and structured `detail`. */
export class Fault extends Error {
  override name = 'Fault'
  readonly code: FaultCode
  readonly detail: Readonly<Record<string, unknown>>

  /**
   * @param code `area/what`, from the table in fault-codes.ts
   * @param message what is wrong and what to do about it
   * @param detail structured fields for logs
   */
  constructor(
    code: FaultCode,
    message: string,
    detail: Readonly<Record<string, unknown>> = {},
    options?: { cause?: unknown },
  ) {
    super(message, options)
    this.code = code
    this.detail = detail
  }
}

/** Returns the code of a Fault, or undefined for any other thrown value. */
export function faultCode(error: unknown): FaultCode | undefined {
  return error instanceof Fault ? error.code : undefined
}

/** Returns true if `error` is a Fault with one of the given codes. */
export function hasFaultCode(error: unknown, codes: readonly FaultCode[]): boolean {
  return error instanceof Fault && codes.includes(error.code)
}

/**
 * Converts a code that another process has sent. A code that is not in the table passes through unchanged, because the
 * sender may run a newer release.
 */
export function toFaultCode(received: string): FaultCode {
  return received as FaultCode
}

/** Returns the message of a thrown value of any type. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}

/** Returns the result of `attempt`, or undefined if it throws a Fault. Any other error is rethrown. */
export function unlessFault<T>(attempt: () => T): T | undefined {
  try {
    return attempt()
  } catch (error) {
    if (error instanceof Fault) return undefined
    throw error
  }
}
