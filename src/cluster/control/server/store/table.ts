/**
 * A table of the control store: rows by key, plus the changes since the last snapshot. Rows are immutable and
 * a write replaces them, so an array of references is a point-in-time view that costs eight bytes per row.
 */
import { utf8 } from '#base/lib/bytes.ts'

export interface Row {
  readonly key: string
  readonly value: string
  /** The revision of the row's last write, or 0 in a tombstone. */
  readonly revision: number
  /** Id of the row's lease, or 0 for none. */
  readonly lease: number
}

/**
 * Size of a row in a snapshot without its key and value: table index (1), two lengths (2 × 4), revision (8)
 * and lease (8).
 */
const ROW_HEAD_BYTES = 25

/** Returns the row that marks a key as deleted. */
export function tombstone(key: string): Row {
  return { key, value: '', revision: 0, lease: 0 }
}

/** Returns the size of a row in a snapshot. */
export function rowBytes(row: Pick<Row, 'key' | 'value'> | undefined): number {
  return row === undefined ? 0 : ROW_HEAD_BYTES + textBytes(row.key) + textBytes(row.value)
}

function textBytes(text: string): number {
  return /[\u0080-\uffff]/.test(text) ? utf8(text).length : text.length
}

export class Table {
  readonly rows = new Map<string, Row>()
  /** The rows that were written since the last snapshot, including tombstones. */
  readonly changed = new Map<string, Row>()
  /** The size of `rows` in a snapshot. */
  bytes = 0

  /** Stores a row or applies a tombstone, and returns the row that it replaces. */
  put(row: Row): Row | undefined {
    const before = this.rows.get(row.key)
    this.changed.set(row.key, row)

    if (row.revision === 0) {
      this.rows.delete(row.key)
      this.bytes -= rowBytes(before)
    } else {
      this.rows.set(row.key, row)
      this.bytes += before === undefined ? rowBytes(row) : textBytes(row.value) - textBytes(before.value)
    }
    return before
  }
}
