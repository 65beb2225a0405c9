/**
 * State sync source that reads from a node over snap/1 while its chain keeps growing. Each *page* of
 * accounts, which is one response of the node, is read with all its storage at one block. If the node prunes
 * that block's state first, the next page starts at the key reached so far, possibly inside a contract, at a
 * newer block. Unlike geth's snap sync, it needs no trie healing, because the store has its own row for every
 * key that has changed meanwhile.
 */
import { refOf } from '#ethereum/chain/block/frame.ts'
import { rlpStrings } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Source } from '#replica/state-sync/source.ts'
import {
  END_KEY,
  type Entry,
  FIRST_KEY,
  keyOf,
  nextHash,
  NO_SLOT,
  type Range,
  splitKey,
} from '#store/base-state/entries.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import {
  type Account,
  fetchAccounts,
  fetchSlots,
  estimateSlotCount,
  hasStorage,
  type Page,
  PAGE_BYTES,
} from './pages.ts'
import type { SnapRequester } from '#ethereum/devp2p/peer.ts'

/** Contracts whose storage is requested in one snap/1 request. */
const CONTRACTS_MAX = 512

/** Creates the source. `blockToRead` returns the header of the block at which the next page is read. */
export function clientSource(name: string, sendRequest: SnapRequester, blockToRead: () => Header): Source {
  return {
    name,
    origin: { kind: 'proven' },
    async *ranges(from) {
      const at = blockToRead()
      try {
        for await (const range of rangesOfPage(sendRequest, at, from)) yield { ...range, readAt: refOf(at) }
      } catch (error) {
        // If the node has pruned the state and a newer block is available, just end. The next call continues there.
        if (faultCode(error) !== 'state-sync/state-unavailable' || blockToRead().hash === at.hash) throw error
      }
    },
    slotCount: (account) => estimateSlotCount(sendRequest, blockToRead(), account),
    codes: async (hashes) => rlpStrings((await sendRequest('codes', [hashes, PAGE_BYTES]))[0], 'codes'),
  }
}

/** Downloads one page of accounts with their storage, yielding one range for each storage request. */
async function* rangesOfPage(
  sendRequest: SnapRequester,
  at: Header,
  first: Uint8Array,
): AsyncGenerator<Range> {
  const page = await fetchAccounts(sendRequest, at, splitKey(first).account)
  const end = page.hasMore ? nextHash((page.items.at(-1) as Account).hash) : END_KEY
  let accounts = page.items

  for (let from = first; from !== end;) {
    // `begun` is the account inside whose storage this range starts, if any.
    const { account, slot } = splitKey(from)
    const begun = accounts.slice(0, 1).find(({ hash }) => slot.length > 0 && equalBytes(hash, account))
    const contracts = accounts.filter(hasStorage).slice(0, CONTRACTS_MAX)
    const origin = contracts[0] === begun ? slot : FIRST_KEY
    const storages = contracts.length === 0 ? [] : await fetchSlots(sendRequest, at, { contracts, origin })

    const { entries, done, to = end } = interleave(accounts, storages, begun)
    yield { from, to, entries }
    accounts = accounts.slice(done)
    from = to
  }
}

/**
 * Lists accounts with their slots, up to the first slot that is not in `storages`.
 *
 * @param begun an account whose own entry is already synced
 * @returns the entries, the number of accounts that are complete, and the key at which to continue if any are
 * not
 */
function interleave(
  accounts: readonly Account[],
  storages: readonly Page<Entry>[],
  begun: Account | undefined,
): { readonly entries: Entry[]; readonly done: number; readonly to?: Uint8Array } {
  const entries: Entry[] = []
  let next = 0
  for (const [done, account] of accounts.entries()) {
    const storage = hasStorage(account) ? storages[next++] : NO_SLOTS
    if (storage === undefined) return { entries, done, to: account.hash }

    if (account !== begun) entries.push({ account: account.hash, slot: NO_SLOT, value: rowOf(account) })
    for (const entry of storage.items) entries.push(entry)
    if (!storage.hasMore) continue

    const slot = nextHash((entries.at(-1) as Entry).slot)
    return { entries, done, to: keyOf({ account: account.hash, slot }) }
  }
  return { entries, done: accounts.length }
}

const NO_SLOTS: Page<Entry> = { items: [], hasMore: false }

/** Encodes an account from the trie as in the state tables. */
function rowOf({ nonce, balance, codeHash }: Account): Uint8Array {
  return encodeAccount(padded(nonce, 8), padded(balance, 32), codeHash)
}

function padded(integer: Uint8Array, length: number): Uint8Array {
  const out = new Uint8Array(length)
  out.set(integer, length - integer.length)
  return out
}
