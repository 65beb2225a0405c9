/** The result of one check of the native code. */
export interface Outcome {
  readonly verdict: 'ok' | 'FAILED' | 'skipped'
  readonly reason: string
}
