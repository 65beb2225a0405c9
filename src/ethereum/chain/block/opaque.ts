/**
 * Proves a block without applying any rule of its chain. The transactions, receipts, ommers and withdrawals are
 * hashed as opaque bytes and compared with the header's roots. Gas, blob gas and the bloom are not compared with the
 * body: the header's hash proves them, and how they follow from the body is a rule.
 */
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'
import { isOpaque } from '#ethereum/chain/transaction/transaction.ts'
import { orderedTrieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { SenderlessBlock } from './block-rlp.ts'
import type { BlockJsonChanges, FieldChanges } from './client-json.ts'
import { compareField, type Difference } from './difference.ts'
import type { Frame } from './frame.ts'
import { ommersHash, receiptsRootAndBloom, transactionsRoot, withdrawalsRoot } from './roots.ts'

/** A root of 32 zero bytes, which no list has. Chains without withdrawals use it as a placeholder. */
const ZERO_ROOT = toHex(new Uint8Array(32))

/** Returns whether a block has a header field, body element, transaction or receipt of unknown layout. */
export function hasUnknownParts({
  block,
  receipts,
}: { readonly block: SenderlessBlock } & Pick<Frame, 'receipts'>): boolean {
  return (
    block.header.hasUnknownFields === true ||
    block.extraElements !== undefined ||
    block.transactions.some(isOpaque) ||
    receipts.some(({ raw }) => raw !== undefined)
  )
}

/**
 * Checks a body against the roots in its header.
 *
 * @param json.block how the node's JSON differs from Drover's reading of the header, which shows the real
 * `withdrawalsRoot` on a chain that orders its header fields differently
 * @param json.lacksWithdrawals set if `withdrawalsRoot` has an unknown meaning on this chain. A body that
 * ends after its ommers then passes without a check of that root.
 * @returns the first mismatch, or undefined
 */
export function opaqueBodyDifference(
  block: SenderlessBlock,
  json?: Pick<BlockJsonChanges, 'block' | 'lacksWithdrawals'>,
): Difference | undefined {
  const { header, transactions, ommers, withdrawals, extraElements } = block
  const isLeftOut = json?.lacksWithdrawals && withdrawals === undefined && extraElements === undefined

  return (
    compareField('transactionsRoot', toHex(transactionsRoot(transactions)), toHex(header.transactionsRoot)) ??
    compareField('ommersHash', toHex(ommersHash(ommers)), toHex(header.ommersHash)) ??
    (isLeftOut ? undefined : withdrawalsDifference(block, json?.block ?? {}))
  )
}

/**
 * Checks receipts against the receipts root.
 *
 * @returns the mismatch, or undefined
 */
export function opaqueReceiptsDifference(
  { header }: SenderlessBlock,
  receipts: Frame['receipts'],
): Difference | undefined {
  return compareField('receiptsRoot', toHex(receiptsRootAndBloom(receipts).root), toHex(header.receiptsRoot))
}

/** Checks the withdrawals against their root, and returns the mismatch or undefined. */
function withdrawalsDifference(block: SenderlessBlock, { set, omit }: FieldChanges): Difference | undefined {
  const { header, transactions, withdrawals } = block

  // Find the root. The node's JSON overrides the header field at Ethereum's position, because a chain may
  // order its fields differently. `set` has the fields for which the JSON has another value, and `omit` those
  // that it lacks.
  const inPosition = omit?.includes('withdrawalsRoot') ? undefined : header.withdrawalsRoot
  const root = set?.['withdrawalsRoot'] ?? (inPosition && toHex(inPosition))

  if (withdrawals?.length === 0) {
    // Accept an empty list without comparing it only where the root is known not to be that of a list: at
    // genesis, if it is zero, or on a chain that redefines it, as the OP Stack does. The type of the first
    // transaction identifies such a chain, and the transactions root proves that type. Accepting every empty
    // list would let a node hide withdrawals.
    const isRedefined = systemTypeOf(transactions[0]?.raw[0] ?? 0)?.commitments !== undefined
    if (isRedefined || header.number === 0 || root === ZERO_ROOT) return undefined
  }

  if (typeof root !== 'string' && !withdrawals?.length) return undefined
  const computed = withdrawals === undefined ? rootOfUnknownList(block) : withdrawalsRoot(withdrawals)
  return compareField('withdrawalsRoot', computed ? toHex(computed) : 'none', String(root ?? 'none'))
}

/**
 * Computes the root of withdrawals that have an unknown layout, taking them from the body's first extra
 * element. Without such an element, it returns the root of an empty list. Returns undefined if the element is
 * not a list.
 */
export function rootOfUnknownList({ extraElements }: SenderlessBlock): Uint8Array | undefined {
  const list = extraElements?.[0] ? decodeRlp(extraElements[0]) : []
  return list instanceof Uint8Array ? undefined : orderedTrieRoot(list.map((item) => encodeRlp(item)))
}
