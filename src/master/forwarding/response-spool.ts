/**
 * Spools a large forwarded result, and streams it to the link as the node wrote it. It is not relayed as it
 * arrives, because geth gives a reader ten seconds, and because the node's chain must be checked before the first byte.
 */
import type { MessageSink } from '#io/net/http.ts'
import type { Spools } from '#io/storage/spools.ts'
import { concatStreams } from '#lib/byte-stream.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import { type HistoryMark, writeMasterResponse } from '#link/codec/master-status.ts'
import { extractResult, withinLimits } from '#rpc/large-responses.ts'
import type { RpcResponse } from '#rpc/response.ts'
import { SpillBuffer } from '#rpc/spill-buffer.ts'

const WRITE_BYTES = 1024 * 1024

/** The spool of one call. In the call's outcome, it takes the place of the result. */
export class ResponseSpool {
  readonly #spools: Spools
  readonly #client: CallerKey
  readonly #onOpen: () => void
  #buffer: SpillBuffer | undefined

  /** @param onOpen called when the response leaves the memory */
  constructor(spools: Spools, client: CallerKey, onOpen: () => void) {
    this.#spools = spools
    this.#client = client
    this.#onOpen = onOpen
  }

  /** Implements `PooledCall.overflow`. */
  readonly open = (onResult: (result: unknown) => void): MessageSink => {
    this.drop() // the call may be repeated
    this.#onOpen()
    const { out } = (this.#buffer = new SpillBuffer({
      spools: this.#spools,
      client: this.#client,
      heldBytesMax: WRITE_BYTES,
    }))
    return withinLimits(
      this.#spools,
      extractResult({ write: (piece) => void out.raw(piece), end: () => onResult(this) }),
    )
  }

  /** Returns a response whose stream takes over the file. */
  toResponse(history: HistoryMark | undefined): RpcResponse {
    const { spool, spooledBytes, rest } = (this.#buffer as SpillBuffer).finish()
    const start = writeMasterResponse({
      kind: 'result',
      json: '',
      history,
      bytes: spooledBytes + rest.length,
    })
    const stream = concatStreams([[start.slice(0, -1)], spool ? this.#spools.read(spool) : [rest], ['}']])
    return { batch: false, items: [{ kind: 'streamed', stream }] }
  }

  /** Deletes the file, unless a response has it. */
  drop(): void {
    this.#buffer?.drop()
  }
}
