/**
 * Invariant violations. A run checks the promises P1 to P8 and P10 (docs/internals/promises.md), the control store's safety
 * (`control`), liveness (`live`), and the absence of unexpected errors (`bug`). The first violation ends the
 * run.
 */
export type Invariant =
  'P1' | 'P2' | 'P3' | 'P4' | 'P5' | 'P6' | 'P7' | 'P8' | 'P10' | 'control' | 'status' | 'live' | 'bug'

export class Violation extends Error {
  override name = 'Violation'
  readonly invariant: Invariant

  constructor(invariant: Invariant, message: string) {
    super(`${invariant}: ${message}`)
    this.invariant = invariant
  }
}
