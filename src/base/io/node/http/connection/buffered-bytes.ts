/**
 * Keeps one kind of buffered bytes of a listener's connections within the memory budget: the *held* bytes, of requests
 * that no handler has received yet, or the *unread* bytes, of responses that callers have not read yet. Beyond the
 * budget, the connections with the most such bytes must drop them.
 */
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { HttpConnection } from './connection.ts'
import type { BufferKind } from './host.ts'

export class BufferedBytes {
  /** The sum over all connections. */
  bytes = 0

  readonly #kind: BufferKind
  readonly #floorBytes: number
  readonly #connections: Iterable<HttpConnection>
  readonly #budget: Pick<MemoryBudget, 'isExceeded'>

  constructor(
    kind: BufferKind,
    floorBytes: number,
    deps: {
      readonly connections: Iterable<HttpConnection>
      readonly budget: Pick<MemoryBudget, 'isExceeded'>
    },
  ) {
    this.#kind = kind
    this.#floorBytes = floorBytes
    this.#connections = deps.connections
    this.#budget = deps.budget
  }

  /** Counts a connection's change. If the sum grows beyond the budget, the connection with the most drops some. */
  add(changeBytes: number): void {
    this.bytes += changeBytes
    if (changeBytes <= 0 || !this.#budget.isExceeded(this.bytes, this.#floorBytes, changeBytes)) return

    const kind = this.#kind
    let largest: HttpConnection | undefined
    for (const connection of this.#connections)
      if (connection[kind] > (largest?.[kind] ?? 0)) largest = connection
    largest?.drop(kind)
  }

  /**
   * Drops all that exceeds the budget. Call it periodically, because the budget shrinks when memory becomes low. New
   * requests then wait, so nothing is added, and callers that read slowly would keep memory low for all others.
   */
  sweep(): void {
    const isExceeded = (bytes: number): boolean => this.#budget.isExceeded(bytes, this.#floorBytes)
    if (!isExceeded(this.bytes)) return

    // Leave out the connections that have been cut, which stay in the sum until they have closed.
    const bytesOf = (one: HttpConnection): number => (one.socket.destroyed ? 0 : one[this.#kind])
    const largestFirst = [...this.#connections].sort((a, b) => bytesOf(b) - bytesOf(a))
    let bytes = largestFirst.reduce((sum, connection) => sum + bytesOf(connection), 0)

    // Repeat the drop for as long as it helps, because in HTTP/2 it ends only one stream.
    for (const connection of largestFirst)
      for (let freedBytes = 1; freedBytes > 0 && bytesOf(connection) > 0 && isExceeded(bytes);) {
        const before = bytesOf(connection)
        connection.drop(this.#kind)
        freedBytes = before - bytesOf(connection)
        bytes -= freedBytes
      }
  }
}
