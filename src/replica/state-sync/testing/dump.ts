/** Writes state dumps for tests, in the form that `reth db list --json` prints. */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { toHex, utf8 } from '#base/lib/bytes.ts'
import { type Dump, DUMP_TABLES, type DumpTable } from '#replica/state-sync/import/dump-tables.ts'
import { KEYS, type TestBlock } from './changing-chain.ts'

type Row = [key: string, value: unknown]
export type DumpRows = Record<DumpTable, Row[]>
export type DumpTexts = Record<DumpTable, string>

/** Returns the rows of the three tables for the state after a block, sorted by key. */
export function rowsOf({ accounts }: TestBlock): DumpRows {
  const rows: DumpRows = { HashedAccounts: [], HashedStorages: [], Bytecodes: [] }
  const hashOf = (bytes: Uint8Array): string => toHex(keccak256(bytes))

  for (const [i, { address, slots: keys }] of KEYS.entries()) {
    const { balance, code, slots } = accounts[i] as TestBlock['accounts'][number]
    if (balance === 0n) continue

    const account = hashOf(address)
    const codeHash = code.length === 0 ? null : hashOf(code)
    rows.HashedAccounts.push([
      account,
      { nonce: 1, balance: `0x${balance.toString(16)}`, bytecode_hash: codeHash },
    ])

    for (const [at, value] of slots.entries())
      if (value > 0n)
        rows.HashedStorages.push([
          account,
          { key: hashOf(keys[at] as Uint8Array), value: `0x${value.toString(16)}` },
        ])

    if (codeHash !== null && !rows.Bytecodes.some(([hash]) => hash === codeHash))
      rows.Bytecodes.push([
        codeHash,
        { LegacyAnalyzed: { bytecode: `${toHex(code)}00`, original_len: code.length } },
      ])
  }

  return byTable((table) => rows[table].toSorted((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1)))
}

export function textsOf(rows: DumpRows, indent = 2): DumpTexts {
  return byTable((table) => `${JSON.stringify(rows[table], null, indent)}\n`)
}

/** Creates a dump in memory, from one text or several for each table. */
export function dumpOf(texts: Record<DumpTable, string | readonly string[]>): Dump {
  return byTable((name) =>
    [texts[name]]
      .flat()
      .map(utf8)
      .map((bytes) => ({
        name,
        size: bytes.length,
        read: async (offset: number, length: number) => bytes.subarray(offset, offset + length),
      })),
  )
}

export function byTable<T>(valueOf: (table: DumpTable) => T): Record<DumpTable, T> {
  return Object.fromEntries(DUMP_TABLES.map((table) => [table, valueOf(table)])) as Record<DumpTable, T>
}
