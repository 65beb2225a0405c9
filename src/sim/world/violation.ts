/** A broken promise. The first violation ends the run. */
export type Promised = 'P1' | 'P2' | 'P3' | 'P4' | 'P5' | 'P6' | 'P7' | 'P8' | 'control' | 'live' | 'bug'

export class Violation extends Error {
  override name = 'Violation'
  readonly promised: Promised

  constructor(promised: Promised, message: string) {
    super(`${promised}: ${message}`)
    this.promised = promised
  }
}
