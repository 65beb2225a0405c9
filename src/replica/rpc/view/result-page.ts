/** Types for returning a large result in pages. */

/**
 * Where the next page starts. Plain data that can cross threads, opaque to all but the method that created
 * it.
 */
export type Cursor = Readonly<Record<string, number>>

/** Marks a call whose result may be split into pages. */
export interface Paging {
  /** Undefined for the first page. */
  readonly from?: Cursor
}

/** One page of a result, which a handler returns instead of the whole result. */
export class ResultPage {
  /** The page owns this buffer exclusively, so it can be transferred between threads. */
  readonly bytes: Uint8Array
  /** Undefined for the last page. */
  readonly next: Cursor | undefined

  constructor(bytes: Uint8Array, next: Cursor | undefined) {
    this.bytes = bytes
    this.next = next
  }
}
