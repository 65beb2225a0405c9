/**
 * Fault, the error type for operational failures: something outside the program is wrong, such as a disk, a
 * peer, an option or a record. Bugs are assertions (`assert.ts`), and expected outcomes are returned as
 * unions.
 */
/** An operational failure with a stable `code`, a message for the operator and structured `detail`. */
export class Fault<Code extends string = string> extends Error {
  override name = 'Fault'
  readonly code: Code
  readonly detail: Readonly<Record<string, unknown>>

  /**
   * @param code `area/what`, documented in docs/reference/errors.md
   * @param message what is wrong and what to do about it
   * @param detail structured fields for logs
   */
  constructor(
    code: Code,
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
export function faultCode(error: unknown): string | undefined {
  return error instanceof Fault ? error.code : undefined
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
