/**
 * The JSON text of a block's header or receipts, and the index of those receipts. The index is built once, when the first
 * caller needs it, and then serves every subscription, replay or filter that has this object.
 *
 * The text is scanned for the bounds of its receipts and logs, and each log is parsed by itself. Parsing the whole text at once
 * would stop the thread for a second if a block is full of logs.
 */
import { LogIndex } from './log-index.ts'
import { LOG_UNITS, unitsOfText, type Work } from './work.ts'

const QUOTE = '"'.charCodeAt(0)
const BACKSLASH = '\\'.charCodeAt(0)
const OPEN_LIST = '['.charCodeAt(0)
const CLOSE_LIST = ']'.charCodeAt(0)
const OPEN_OBJECT = '{'.charCodeAt(0)
const CLOSE_OBJECT = '}'.charCodeAt(0)
/** The number of open brackets and braces inside a receipt, and inside one of its logs. */
const RECEIPT_DEPTH = 2
const LOG_DEPTH = 4
/** The measured memory of a text of receipts and of its index, for each character of the text. */
const BYTES_PER_CHARACTER = 2.1

export interface IndexedReceipts {
  /** The JSON text of each receipt. */
  readonly receipts: readonly string[]
  /** The index of each receipt, by the hash of its transaction. */
  readonly byHash: ReadonlyMap<string, number>
  readonly logs: LogIndex
}

/** A block's header or receipts. */
export class BlockData {
  readonly json: string
  /** The memory that caches must count. It includes the index, which may be built at any time. */
  readonly heldBytes: number
  #indexing: Work<IndexedReceipts> | undefined
  #indexed: IndexedReceipts | undefined
  #failure: { readonly error: unknown } | undefined

  constructor(json: string) {
    this.json = json
    this.heldBytes = Math.ceil(BYTES_PER_CHARACTER * json.length)
  }

  /**
   * Returns the index of the receipts. Callers that need it before it is complete share the remaining work.
   *
   * @throws the same error to every caller if a log is malformed
   */
  *indexed(): Work<IndexedReceipts> {
    while (this.#indexed === undefined) {
      const step = this.#nextStep()
      if (step.done === true) this.#indexed = step.value
      else yield step.value
    }
    return this.#indexed
  }

  #nextStep(): IteratorResult<number, IndexedReceipts> {
    if (this.#failure !== undefined) throw this.#failure.error
    try {
      return (this.#indexing ??= indexReceipts(this.json)).next()
    } catch (error) {
      this.#failure = { error }
      throw error
    }
  }
}

function* indexReceipts(json: string): Work<IndexedReceipts> {
  const receipts: string[] = []
  const byHash = new Map<string, number>()
  const logs = new LogIndex()

  /** The offset of each open bracket or brace. */
  const open: number[] = []
  /** The last string directly inside the receipt. Before a value, that is its name. */
  let name = ''
  let reportedAt = 0

  for (let at = 0; at < json.length; at++) {
    const code = json.charCodeAt(at)
    if (code === QUOTE) {
      const start = at + 1
      at = closingQuote(json, start)
      if (open.length !== RECEIPT_DEPTH) continue

      const text = json.slice(start, at)
      if (name === 'transactionHash') byHash.set(text, receipts.length)
      name = text
    } else if (code === OPEN_LIST || code === OPEN_OBJECT) open.push(at)
    else if (code === CLOSE_LIST || code === CLOSE_OBJECT) {
      const depth = open.length
      const start = open.pop()
      if (depth === RECEIPT_DEPTH) receipts.push(json.slice(start, at + 1))
      else if (depth === LOG_DEPTH && name === 'logs') logs.add(json.slice(start, at + 1))
      else continue

      yield LOG_UNITS + unitsOfText(at - reportedAt)
      reportedAt = at
    }
  }

  return { receipts, byHash, logs }
}

/** Returns the offset of the quote that ends a string, or the length of the text if there is none. */
function closingQuote(json: string, start: number): number {
  for (let at = json.indexOf('"', start); at !== -1; at = json.indexOf('"', at + 1)) {
    let backslashes = 0
    while (json.charCodeAt(at - 1 - backslashes) === BACKSLASH) backslashes++
    if (backslashes % 2 === 0) return at
  }
  return json.length
}
