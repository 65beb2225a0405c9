/** Decodes one of reth's chain notifications into the accounts that each of its blocks has written. */
import { jsonFixed, jsonHash, jsonNumber, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { packClaims, unpackClaims } from '#ethereum/chain/proof/packed-claims.ts'
import { parsePieces } from '#ethereum/rpc/client/large-responses.ts'
import { checkDepth } from '#ethereum/rpc/client/unparsed-response.ts'
import { decodeOutcome, type OutcomeAccount } from './fetch-outcome.ts'
import { splitOutcome } from './split-outcome.ts'

/** The fields by which a notification is matched to its block, since a notification lacks the block's hash. */
export type NotifiedHeader = Pick<Header, 'number' | 'parentHash' | 'stateRoot'>

/** A block's accounts as packed claims. */
export interface NotifiedAccounts {
  readonly complete: Uint8Array
  /** Those with new code that must still be fetched, if there are any. */
  readonly lacking: Uint8Array | undefined
}

export interface NotifiedBlock {
  readonly header: NotifiedHeader
  readonly accounts: NotifiedAccounts
}

export const NOTIFICATION_TASKS = {
  /** Parses a whole message, and decodes its notification. @throws Fault net/protocol, chain/malformed */
  parseNotification(pieces: readonly Uint8Array[]): NotifiedBlock[] {
    const { params } = jsonObject(checkDepth(parsePieces(pieces)), 'a message')
    return decodeNotification(jsonObject(params, 'params')['result'])
  },
}

/**
 * Returns the new blocks of a notification, oldest first. A reorg to an ancestor has none.
 *
 * @throws Fault chain/malformed
 */
export function decodeNotification(notification: unknown): NotifiedBlock[] {
  const { Commit, Reorg } = jsonObject(notification, 'a notification')
  const chain = jsonObject(jsonObject(Commit ?? Reorg, 'a notification')['new'], 'new')
  const headers = Object.values(jsonObject(chain['blocks'], 'blocks')).map(headerOf)
  if (headers.length === 0) return []

  const outcomes = splitOutcome(chain['execution_outcome'], headers.length)
  return headers.map((header, i) => ({ header, accounts: packAccounts(decodeOutcome(outcomes[i])) }))
}

/** Packs a block's accounts. */
export function packAccounts(accounts: readonly OutcomeAccount[]): NotifiedAccounts {
  const { complete = [], lacking } = Object.groupBy(accounts, ({ needsCode }) =>
    needsCode ? 'lacking' : 'complete',
  )
  const pack = (some: readonly OutcomeAccount[]) => packClaims(some.map(({ claim }) => claim))
  return { complete: pack(complete), lacking: lacking && pack(lacking) }
}

/** Unpacks a block's accounts. */
export function unpackAccounts({ complete, lacking }: NotifiedAccounts): OutcomeAccount[] {
  return [
    ...unpackClaims(complete).map((claim) => ({ claim, needsCode: false })),
    ...(lacking ? unpackClaims(lacking) : []).map((claim) => ({ claim, needsCode: true })),
  ]
}

/** Decodes the header in the JSON of reth's `RecoveredBlock`. */
function headerOf(recovered: unknown): NotifiedHeader {
  const { header: sealed } = jsonObject(jsonObject(recovered, 'a block')['block'], 'block')
  const header = jsonObject(jsonObject(sealed, 'a header')['header'], 'header')
  return {
    number: jsonNumber(header['number'], 'number'),
    parentHash: jsonHash(header['parentHash'], 'parentHash') as Header['parentHash'],
    stateRoot: jsonFixed(header['stateRoot'], 32, 'stateRoot'),
  }
}
