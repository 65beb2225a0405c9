/**
 * Reassembles blocks, receipts and frames from the stored chain rows. A block that is without trusted rules,
 * or has parts of unknown layout, is stored with *annexes*: extra data for the block and for each
 * transaction, which records how the node's JSON differs from Drover's.
 */

import type { Block, BlockFrame, Frame } from '#ethereum/chain/block/frame.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import type { Log, Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { decodeAnyTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { assertStored } from '#base/lib/assert.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { ReadTx } from '#base/io/storage/key-value.ts'
import { blockSize } from './rows/block-size.ts'
import { type Provenance, readBody, readBodySummary } from './rows/body-rows.ts'
import { decodeTransactionAnnex, withRawReceipt } from './codec/annex.ts'
import {
  readBlockAnnex,
  readHeader,
  readReceiptRow,
  readReceiptRows,
  readTransactionHashes,
} from './rows/chain-rows.ts'
import { copyLog, type LogRow, visitLogs, visitSomeLogs } from './log-index/log-rows.ts'
import type { BlockSummary, RawBlock, StoredBlock, StoredLog, StoredReceipt } from './store-view.ts'

type Reads = Pick<ReadTx, 'get' | 'seek' | 'next'>

/** Reads and decodes a block, or returns undefined if its body is not stored. */
export function readStoredBlock(tx: Reads, number: number, compress: Compressor): StoredBlock | undefined {
  const found = readBlock(tx, number, compress)
  if (found === undefined) return undefined
  const transactions = found.block.transactions.map(({ raw }) => raw)
  return { ...found.block, size: blockSize({ ...found.block, transactions }) }
}

/** Reads a block without decoding its transactions, or returns undefined if its body is not stored. */
export function readRawBlock(
  tx: Reads,
  number: number,
  compress: Compressor,
  header = readHeader(tx, number),
): RawBlock | undefined {
  const stored = header && readBody(tx, number, compress)
  const hashes = stored && readTransactionHashes(tx, number)
  if (header === undefined || stored === undefined || hashes === undefined) return undefined

  // The row of hashes may also list transactions that the node reports although they are not in the body, so
  // cut it to length.
  const block = { header, ...stored.body, ommers: stored.body.ommers.map((rlp) => headerFromRlp(rlp)) }
  return { ...block, hashes: hashes.slice(0, block.transactions.length), size: blockSize(block) }
}

/**
 * Reads a block's size, transaction count, ommers and withdrawals, without reading a large block's
 * transactions.
 */
export function readBlockSummary(tx: Reads, number: number, compress: Compressor): BlockSummary | undefined {
  const summary = readBodySummary(tx, number, compress)
  if (summary === undefined) {
    // The body is stored without these totals, because it is small or was written by an earlier release. Read
    // all of it.
    const block = readRawBlock(tx, number, compress)
    return block && summaryOf(block)
  }

  const { count, size, last } = summary
  return summaryOf({ ...last, ommers: last.ommers.map((rlp) => headerFromRlp(rlp)), size }, count)
}

export function summaryOf(
  { transactions, ommers, withdrawals, extraElements, size }: Omit<RawBlock, 'header' | 'hashes'>,
  transactionCount = transactions.length,
): BlockSummary {
  return {
    transactionCount,
    ommers,
    size,
    ...(withdrawals && { withdrawals }),
    ...(extraElements && { extraElements }),
  }
}

/** Reads all receipts of a block with their logs, or returns undefined if the block is not stored. */
export function readStoredReceipts(
  tx: Reads,
  number: number,
  { compress, pace }: { readonly compress: Compressor; readonly pace?: Pace | undefined },
): readonly StoredReceipt[] | undefined {
  const rows = readReceiptRows(tx, number, compress)
  if (rows === undefined) return undefined

  const logs = readLogs(tx, number, pace)
  let firstLogIndex = 0
  let gasBefore = 0n
  return rows.map(({ logCount, ...row }) => {
    const receipt = {
      ...row,
      logs: logs.slice(firstLogIndex, firstLogIndex + logCount),
      gasUsed: row.cumulativeGasUsed - gasBefore,
      firstLogIndex,
    }
    firstLogIndex += logCount
    gasBefore = row.cumulativeGasUsed
    return receipt
  })
}

/** Reads one receipt, with its logs. */
export function readStoredReceipt(
  tx: Reads,
  { number, index }: { readonly number: number; readonly index: number },
  { compress, logRow }: { readonly compress: Compressor; readonly logRow: LogRow },
): StoredReceipt | undefined {
  const found = readReceiptRow(tx, { number, index }, compress)
  if (found === undefined) return undefined

  const { gasBefore, firstLogIndex } = found.position
  const { type, outcome, cumulativeGasUsed, logCount, contractAddress, extra } = found.row

  const indexes: number[] = []
  for (let i = 0; i < logCount; i++) indexes.push(firstLogIndex + i)
  const logs: Log[] = []
  const collect = (log: StoredLog): boolean => {
    logs.push(copyLog(log))
    return true
  }
  visitSomeLogs(tx, { number, indexes }, collect, logRow)

  const receipt = {
    type,
    outcome,
    cumulativeGasUsed,
    logs,
    gasUsed: cumulativeGasUsed - gasBefore,
    firstLogIndex,
  }
  if (contractAddress === undefined && extra === undefined) return receipt
  return { ...receipt, ...(contractAddress && { contractAddress }), ...(extra && { extra }) }
}

/**
 * Rebuilds the frame of a stored block that is being undone. `delta` supplies its state changes, and is
 * called last, after the block's rows have been read.
 */
export function readFrame(
  tx: Reads,
  number: number,
  compress: Compressor,
  delta: () => Pick<Frame, 'delta' | 'before'>,
): Frame {
  const found = readBlockFrame(tx, number, compress)
  assertStored(found !== undefined, 'a block above the base must have its body and receipts stored')
  return { ...found.frame, ...delta(), ...found.provenance }
}

/**
 * Reads all of a stored block's frame except its state changes. `provenance` has the frame's remaining
 * metadata, such as its source and level.
 */
export function readBlockFrame(
  tx: Reads,
  number: number,
  compress: Compressor,
): { frame: BlockFrame; provenance: Provenance } | undefined {
  const found = readBlock(tx, number, compress)
  const stored = found && readStoredReceipts(tx, number, { compress })
  if (found === undefined || stored === undefined) return undefined

  const annexes = stored.map((_, i) => decodeTransactionAnnex(found.annexes?.[i]))
  const receipts = stored.map(
    ({ type, outcome, cumulativeGasUsed, logs, extra }, i): Receipt =>
      withRawReceipt({ type, outcome, cumulativeGasUsed, logs, ...(extra && { extra }) }, annexes[i] ?? {}),
  )

  // Reassemble the node's JSON differences, which are split between the block's annex and those of its
  // transactions.
  const { withoutRules, changes } = readBlockAnnex(tx, number) ?? {}
  const clientJson = changes && {
    ...changes,
    transactions: annexes.map(({ transaction = {} }) => transaction),
    receipts: annexes.map(({ receipt = {} }) => receipt),
  }

  return {
    frame: {
      block: found.block,
      receipts,
      ...(withoutRules && { withoutRules }),
      ...(clientJson && { clientJson }),
    },
    provenance: found.provenance,
  }
}

function readBlock(
  tx: Reads,
  number: number,
  compress: Compressor,
): { block: Block; provenance: Provenance; annexes: readonly Uint8Array[] | undefined } | undefined {
  const header = readHeader(tx, number)
  const stored = header && readBody(tx, number, compress)
  if (header === undefined || stored === undefined) return undefined

  const { transactions, ommers, annexes, ...rest } = stored.body
  const hashes = readTransactionHashes(tx, number)
  const block = {
    ...rest,
    header,
    transactions: transactions.map((raw, i) => decodeAnyTransaction(raw, hashes?.[i])),
    ommers: ommers.map((rlp) => headerFromRlp(rlp)),
  }
  return { block, provenance: stored.provenance, annexes }
}

function readLogs(tx: Reads, number: number, pace: Pace = unpaced): Log[] {
  const logs: Log[] = []
  visitLogs(tx, number, (log) => {
    pace()
    logs.push(copyLog(log))
    return true
  })
  return logs
}
