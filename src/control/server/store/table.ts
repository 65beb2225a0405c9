/**
 * Rows by key, with the changes since the last snapshot. A row never changes; a write replaces it. So a list of
 * references is a view at one point in time, for eight bytes a row.
 */
import { utf8 } from '#lib/bytes.ts'

export interface Row {
  readonly key: string
  readonly value: string
  /** 0 in the row that stands for a deletion. */
  readonly revision: number
  /** 0: none. */
  readonly lease: number
}

/** Table, two lengths, revision and lease (snapshot-file.ts). */
const ROW_HEAD_BYTES = 25

export function deletion(key: string): Row {
  return { key, value: '', revision: 0, lease: 0 }
}

/** In a snapshot. */
export function rowBytes(row: Pick<Row, 'key' | 'value'> | undefined): number {
  return row === undefined ? 0 : ROW_HEAD_BYTES + textBytes(row.key) + textBytes(row.value)
}

function textBytes(text: string): number {
  return /[\u0080-\uffff]/.test(text) ? utf8(text).length : text.length
}

export class Table {
  readonly rows = new Map<string, Row>()
  readonly changed = new Map<string, Row>()
  bytes = 0

  /** Gives the row that it replaces. */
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
