/** A field of a header that differs from what the block or the rules give. */
export interface Difference {
  /** The header's field. */
  readonly field: string
  /** The value in the header. */
  readonly expected: string
  readonly computed: string
}

/**
 * As in every `Difference`, `computed` is the value by the rules and `expected` is the value in the header.
 */
export function differs(
  field: string,
  computed: string | number | bigint,
  said: string | number | bigint | undefined,
): Difference | undefined {
  return computed === said ? undefined : { field, expected: String(said), computed: String(computed) }
}
