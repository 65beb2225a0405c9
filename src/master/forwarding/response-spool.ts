/**
 * Spools a large forwarded result, and streams it to the link as the node wrote it.
 *
 * The result is not relayed as it arrives, for two reasons. geth stops writing a response after ten seconds,
 * which a slow reader would exceed. And after the call, the master must check that the node is still on the
 * served chain, before it sends the first byte.
 *
 * The writes run in the background, because this thread also sends the master's heartbeats.
 */
import type { MessageSink } from '#base/io/net/http.ts'
import type { Spool, Spools } from '#base/io/storage/spools.ts'
import { concatStreams } from '#base/lib/byte-stream.ts'
import { joinParts } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { type HistoryMark, writeMasterResponse } from '#cluster/link/codec/master-status.ts'
import { countLogs, extractResult, withinLimits } from '#ethereum/rpc/client/large-responses.ts'
import type { RpcResponse } from '#ethereum/rpc/server/response.ts'
import { retryFailure } from '#ethereum/rpc/server/retry-reasons.ts'

/** Pieces are collected until they have this many bytes, and are then written together. */
const WRITE_BYTES = 1024 * 1024

/** The file of one response, and the pieces that have not been written to it yet. */
interface SpoolFile {
  readonly spool: Spool
  readonly pieces: Uint8Array[]
  heldBytes: number
  logs: number
  /** Set while pieces are being written. It never rejects. */
  writing?: Promise<void> | undefined
  failure?: unknown
}

/** The spool of one call. In the call's outcome, it takes the place of the result. */
export class ResponseSpool {
  readonly #spools: Spools
  readonly #callerKey: CallerKey
  readonly #onWritten: () => void
  #file: SpoolFile | undefined
  /** Set this before the call if its result is a list of logs, whose number the gateway needs. */
  countsLogs = false

  /** @param onWritten called whenever the disk has caught up, so that the response takes almost no memory */
  constructor(spools: Spools, callerKey: CallerKey, onWritten: () => void) {
    this.#spools = spools
    this.#callerKey = callerKey
    this.#onWritten = onWritten
  }

  /** Creates the file, and returns the sink that writes the node's result to it (`PooledCall.overflow`). */
  readonly open = (onResult: (result: unknown) => void): MessageSink => {
    this.drop() // the call may be repeated
    const file: SpoolFile = { spool: this.#spools.create(this.#callerKey), pieces: [], heldBytes: 0, logs: 0 }
    this.#file = file

    const write = (piece: Uint8Array): void => {
      if (file.failure !== undefined) throw file.failure

      file.pieces.push(piece)
      file.heldBytes += piece.length
      if (this.countsLogs) file.logs += countLogs(piece)
      if (file.heldBytes >= WRITE_BYTES) {
        file.writing ??= this.#write(file, WRITE_BYTES).finally(() => {
          file.writing = undefined
        })
      }
    }
    return withinLimits(this.#spools, extractResult({ write, end: () => onResult(this) }))
  }

  /**
   * Returns a promise to wait for while the disk is behind the node, or else undefined
   * (`PooledCall.drained`).
   */
  readonly drained = (): Promise<void> | undefined =>
    this.#file && this.#file.heldBytes >= WRITE_BYTES ? this.#file.writing : undefined

  /**
   * Waits until the whole result is in the file.
   *
   * @throws RpcFailure if there is no disk space for it, or the error of a write
   */
  async flush(): Promise<void> {
    const file = this.#file as SpoolFile
    await file.writing
    if (file.failure === undefined) await this.#write(file, 1)
    if (file.failure !== undefined) throw file.failure
  }

  /**
   * Returns a response whose stream takes over the file. Call `flush` first.
   *
   * @param history tells the gateway whether the result is about finalized blocks, or may lack pruned data
   */
  toResponse(history: HistoryMark | undefined): RpcResponse {
    const file = this.#file as SpoolFile
    const { spool } = file
    const logs = this.countsLogs ? file.logs : undefined
    this.#file = undefined

    // Splice the file into the JSON object of a response with an empty result, before its closing brace.
    const start = writeMasterResponse({ kind: 'result', json: '', history, bytes: spool.length, logs })
    const stream = concatStreams([[start.slice(0, -1)], this.#spools.read(spool), ['}']])
    return { batch: false, items: [{ kind: 'streamed', stream }] }
  }

  /** Deletes the file, unless a response has taken it over. */
  drop(): void {
    const file = this.#file
    this.#file = undefined
    if (file === undefined) return

    const drop = (): void => this.#spools.drop(file.spool)
    // Wait for a write that is in flight, which could otherwise create the file again.
    if (file.writing === undefined) drop()
    else void file.writing.then(drop)
  }

  /** Writes until fewer than `bytesMin` are held, or the file has been dropped. */
  async #write(file: SpoolFile, bytesMin: number): Promise<void> {
    try {
      while (file.heldBytes >= bytesMin && file === this.#file) {
        // Take pieces until they fill one write.
        let count = 0
        let bytes = 0
        while (count < file.pieces.length && bytes < WRITE_BYTES) {
          bytes += (file.pieces[count] as Uint8Array).length
          count++
        }
        file.heldBytes -= bytes

        const isWritten = await this.#spools.write(file.spool, joinParts(file.pieces.splice(0, count)))
        if (!isWritten) throw retryFailure('trace_disk')
      }

      if (file === this.#file) this.#onWritten()
    } catch (error) {
      file.failure = error
    }
  }
}
