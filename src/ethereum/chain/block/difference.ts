/**
 * The result of a failed check of a block or header: a header field that differs from the value computed for
 * it.
 */
export interface Difference {
  /** The name of the header field. */
  readonly field: string
  /** The value in the header. */
  readonly expected: string
  readonly computed: string
}

/**
 * Compares a header field with its computed value.
 *
 * @returns undefined if they are equal. As in every `Difference`, `expected` is the value in the header.
 */
export function compareField(
  field: string,
  computed: string | number | bigint,
  inHeader: string | number | bigint | undefined,
): Difference | undefined {
  return computed === inHeader ? undefined : { field, expected: String(inHeader), computed: String(computed) }
}
