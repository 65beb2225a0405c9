/**
 * The two formats of Parity's trace_* methods, which differ in parameters, results and errors. A cluster serves one
 * of them. Any node that has the methods in another format than geth's counts as having reth's.
 */
export const TRACE_FORMATS = ['reth', 'geth'] as const
export type TraceFormat = (typeof TRACE_FORMATS)[number]

/** Returns the field `traceFormat` if the value names a format, for spreading into a decoded object. */
export function traceFormatField(value: unknown): { readonly traceFormat?: TraceFormat } {
  const traceFormat = TRACE_FORMATS.find((name) => name === value)
  return traceFormat === undefined ? {} : { traceFormat }
}
