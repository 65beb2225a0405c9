/** A part of a long result, and where the next part begins. */

/** Where the next page begins: plain data that travels between threads. Only the method that made it reads it. */
export type Cursor = Readonly<Record<string, number>>

/** The context of a call whose result may come in pages. */
export interface Paging {
  /** Undefined for the first page. */
  readonly from?: Cursor
}

/** What a method returns in place of its whole result. */
export class ResultPage {
  /** In an array that only this page has. It is handed from thread to thread. */
  readonly bytes: Uint8Array
  /** Undefined for the last page. */
  readonly next: Cursor | undefined

  constructor(bytes: Uint8Array, next: Cursor | undefined) {
    this.bytes = bytes
    this.next = next
  }
}
