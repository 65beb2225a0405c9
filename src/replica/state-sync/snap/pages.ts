/**
 * Fetches pages of accounts and storage slots over snap/1, and verifies each range proof before returning the
 * page (devp2p, caps/snap.md).
 */
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpList, rlpOf, rlpPairs, rlpStrings } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { accountFields, type AccountLeaf } from '#ethereum/chain/proof/account-leaf.ts'
import { proveRange } from '#ethereum/chain/proof/range-proof.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type Entry, FIRST_KEY, fractionBelow } from '#store/base-state/entries.ts'
import type { SnapRequester } from '#ethereum/devp2p/peer.ts'

/** Size of the accounts, slots or code requested in one snap/1 request. */
const RESPONSE_BYTES = 256 << 10

/** `RESPONSE_BYTES` as the field of a request. */
export const PAGE_BYTES: Uint8Array = rlpOf(RESPONSE_BYTES)
/** The size of a sample: about a hundred slots, enough to estimate a contract's size within 10 %. */
const SAMPLE_BYTES = rlpOf(4_096)
const LAST_HASH = new Uint8Array(32).fill(0xff)
const NO_STORAGE = fromHex(EMPTY_TRIE_ROOT)
const NO_CODE = fromHex(EMPTY_CODE_HASH)

export interface Account extends AccountLeaf {
  readonly hash: Uint8Array
}

export interface Page<T> {
  readonly items: readonly T[]
  /** True if the trie has more leaves after the last item. */
  readonly hasMore: boolean
}

export function hasStorage({ storageRoot }: Account): boolean {
  return !equalBytes(storageRoot, NO_STORAGE)
}

/**
 * Fetches and verifies a page of accounts, starting at the hash `origin`.
 * @throws Fault state-sync/state-unavailable, chain/range-proof, chain/malformed, and those of `sendRequest`
 */
export async function fetchAccounts(
  sendRequest: SnapRequester,
  at: Header,
  origin: Uint8Array,
): Promise<Page<Account>> {
  const [accounts, nodes] = await sendRequest('accounts', [at.stateRoot, origin, LAST_HASH, PAGE_BYTES])
  const items = rlpList(accounts, 'accounts').map(readAccount)
  const proof = rlpStrings(nodes, 'a proof')
  if (items.length === 0 && proof.length === 0) throw stateUnavailable(at)

  const leaves = items.map(({ hash, nonce, balance, storageRoot, codeHash }) => ({
    key: hash,
    value: encodeRlp([nonce, balance, storageRoot, codeHash]),
  }))
  return { items, hasMore: proveRange(at.stateRoot, { origin, leaves, proof }) }
}

/** Decodes an account in snap's slim format, which omits the empty storage root and the empty code hash. */
function readAccount(item: RlpItem): Account {
  const [hash, slim] = rlpList(item, 'an account')
  const [nonce, balance, storageRoot, codeHash] = rlpStrings(accountFields(slim), 'an account')
  return {
    hash: rlpBytes(hash, 'the hash of an account'),
    nonce: rlpBytes(nonce, 'nonce'),
    balance: rlpBytes(balance, 'balance'),
    storageRoot: storageRoot?.length ? storageRoot : NO_STORAGE,
    codeHash: codeHash?.length ? codeHash : NO_CODE,
  }
}

/**
 * Fetches and verifies a page of slots for each contract in a non-empty prefix of `contracts`. Only the last
 * page can be partial.
 * @param origin the slot hash at which the first contract's page starts
 * @throws the same Faults as fetchAccounts
 */
export async function fetchSlots(
  sendRequest: SnapRequester,
  at: Header,
  { contracts, origin }: { readonly contracts: readonly Account[]; readonly origin: Uint8Array },
): Promise<Page<Entry>[]> {
  const hashes = contracts.map(({ hash }) => hash)
  const [slots, nodes] = await sendRequest('slots', [at.stateRoot, hashes, origin, LAST_HASH, PAGE_BYTES])
  const lists = rlpList(slots, 'slots')
  const proof = rlpStrings(nodes, 'a proof')
  if (lists.length === 0 && proof.length === 0) throw stateUnavailable(at)

  // Verify at least one page, because a proof without a list claims that the first contract has no slot at or after
  // the origin. The proof belongs to the last page.
  const builder = new RootBuilder()
  return contracts.slice(0, Math.max(1, lists.length)).map(({ hash: account, storageRoot }, i, responded) => {
    const leaves = rlpPairs(lists[i] ?? [], 'a slot')
    const claim = {
      leaves,
      origin: i === 0 ? origin : FIRST_KEY,
      proof: i === responded.length - 1 ? proof : [],
    }
    return {
      hasMore: proveRange(storageRoot, claim, builder),
      items: leaves.map(({ key, value }) => ({
        account,
        slot: key,
        value: rlpBytes(decodeRlp(value), 'a slot'),
      })),
    }
  })
}

/**
 * Estimates a contract's slot count from the fraction of the hash space that a sample of its slots spans. The
 * sample starts at a point derived from the block hash, so the contract's author cannot have clustered slots
 * there.
 * @throws the Faults of `sendRequest`
 */
export async function estimateSlotCount(
  sendRequest: SnapRequester,
  at: Header,
  account: Uint8Array,
): Promise<number | undefined> {
  // Start in the lower half of the hash space, so that enough slots follow.
  const origin = fromHex(at.hash)
  origin[0] = (origin[0] as number) >> 1

  const [slots, nodes] = await sendRequest('slots', [
    at.stateRoot,
    [account],
    origin,
    LAST_HASH,
    SAMPLE_BYTES,
  ])
  if (rlpStrings(nodes, 'a proof').length === 0) return undefined

  const leaves = rlpPairs(rlpList(slots, 'slots')[0] ?? [], 'a slot')
  const share = fractionBelow(leaves.at(-1)?.key ?? origin) - fractionBelow(origin)
  return share > 0 ? (leaves.length - 1) / share : 0
}

function stateUnavailable({ number }: Header): Fault {
  return new Fault(
    'state-sync/state-unavailable',
    `peer does not serve the state of block ${number}: it is still syncing, too far from this replica's head, or on another chain`,
    { block: number },
  )
}
