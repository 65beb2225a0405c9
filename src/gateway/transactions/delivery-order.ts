/**
 * Delivers the transactions of a batch to each server, which is a node or a private relay, in order.
 *
 * The *submission* of a transaction sends it to several servers, and returns as soon as one has accepted it.
 * So a slower server may still be working on it when the next submission starts. geth runs concurrent
 * requests in any order, and rejects a blob transaction after a nonce gap.
 */
export class DeliveryOrder<Server extends object> {
  /** For each batch, the requests that outlasted their submissions. An entry is removed when they have finished. */
  readonly #unfinished = new WeakMap<object, Map<Server, Promise<unknown>>>()

  /**
   * Returns true if a server has yet to respond to an earlier transaction of the batch, whose submission has
   * already returned.
   */
  isBehind(batch: object, server: Server): boolean {
    return this.#unfinished.get(batch)?.has(server) === true
  }

  /** Sends a request once the server has caught up with the batch. */
  send<T>(batch: object, server: Server, request: () => Promise<T>): Promise<T> {
    return this.#unfinished.get(batch)?.get(server)?.then(request) ?? request()
  }

  /** Makes the later transactions of the batch wait for a request. Call it when the submission returns. */
  precede(batch: object, server: Server, request: Promise<unknown>): void {
    const servers = this.#unfinished.get(batch) ?? new Map<Server, Promise<unknown>>()
    const all: Promise<unknown> = Promise.all([servers.get(server), request]).then(() => {
      if (servers.get(server) === all) servers.delete(server)
    })
    this.#unfinished.set(batch, servers.set(server, all))
  }
}
