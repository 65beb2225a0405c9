/**
 * Blocks from the execution client, by hash if it is known: two answers about one number may be of two
 * branches. What comes back is only decoded here; the executor proves all of it against the header, and the
 * header's hash is the hash that was asked for.
 */
import { blockFromJson, headerOf, needsRawBlock } from '#chain/block/block-json.ts'
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Block } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromJson } from '#chain/header/header-json.ts'
import { jsonHash, jsonList, jsonNumber, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { ExecutionClient } from './client.ts'

/**
 * The whole block, or undefined if the client does not have it (any more).
 * @throws Fault master/client-garbled, and those of ExecutionClient.call
 */
export async function fetchBlock(client: ExecutionClient, hash: BlockHash): Promise<Block | undefined> {
  const json = await client.call('eth_getBlockByHash', [hash, true])
  if (json === null) return undefined
  const raw = decode(hash, () => needsRawBlock(json))
    ? await client.call('debug_getRawBlock', [hash])
    : undefined
  const block = decode(hash, () => blockFromJson(json, hash, raw))
  const ommers = decode(hash, () => jsonList(jsonObject(json, 'block')['uncles'] ?? [], 'uncles').length)
  return ommers === 0 ? block : { ...block, ommers: await fetchOmmers(client, hash, ommers) }
}

/** Only the header, for walking parents. */
export async function fetchHeader(client: ExecutionClient, hash: BlockHash): Promise<Header | undefined> {
  const json = await client.call('eth_getBlockByHash', [hash, false])
  return json === null ? undefined : decode(hash, () => headerOf(json, hash))
}

/** The client's block for a tag or number; undefined if it has none (no finality yet, a dev chain). */
export async function fetchRef(client: ExecutionClient, tag: string | number): Promise<BlockRef | undefined> {
  const place = typeof tag === 'number' ? `0x${tag.toString(16)}` : tag
  const outcome = await client.ask('eth_getBlockByNumber', [place, false])
  if ('error' in outcome || outcome.result === null) return undefined
  return decode(place, () => refIn(jsonObject(outcome.result, 'block')))
}

function refIn(json: ReturnType<typeof jsonObject>): BlockRef {
  return { number: jsonNumber(json['number'], 'number'), hash: jsonHash(json['hash'], 'hash') as BlockHash }
}

/** The client's newest block or that at a number, with its timestamp in seconds; undefined if it has none. */
export async function fetchHead(
  client: ExecutionClient,
  number?: number,
): Promise<(BlockRef & { readonly timestamp: number }) | undefined> {
  const place = number === undefined ? 'latest' : `0x${number.toString(16)}`
  const outcome = await client.ask('eth_getBlockByNumber', [place, false])
  if ('error' in outcome || outcome.result === null) return undefined
  return decode(place, () => {
    const json = jsonObject(outcome.result, 'block')
    return { ...refIn(json), timestamp: jsonNumber(json['timestamp'], 'timestamp') }
  })
}

/** For blocks whose hash is not known yet. */
export async function fetchHeaderAt(client: ExecutionClient, number: number): Promise<Header | undefined> {
  const json = await client.call('eth_getBlockByNumber', [`0x${number.toString(16)}`, false])
  return json === null ? undefined : decode(String(number), () => headerFromJson(json))
}

/**
 * geth drops the body of block 0 with the rest of its old history (EIP-4444), and then gives only the header.
 * @throws Fault master/client-error, master/client-garbled, and those of ExecutionClient.call
 */
export async function fetchGenesisHeader(client: ExecutionClient): Promise<Header> {
  let reason = 'is it still starting?'
  try {
    const header = await fetchHeaderAt(client, 0)
    if (header !== undefined) return header
  } catch (thrown) {
    if (faultCode(thrown) !== 'master/client-error') throw thrown
    reason = messageOf(thrown)
  }
  const outcome = await client.ask('eth_getHeaderByNumber', ['0x0'])
  if ('error' in outcome || outcome.result === null)
    throw new Fault('master/client-error', `the execution client has no block 0: ${reason}`)
  return decode('0', () => headerFromJson(outcome.result))
}

/** Before the Merge only. */
function fetchOmmers(client: ExecutionClient, hash: BlockHash, count: number): Promise<Header[]> {
  const indexes = Array.from({ length: count }, (_, index) => `0x${index.toString(16)}`)
  return Promise.all(
    indexes.map(async (index) => {
      const json = await client.call('eth_getUncleByBlockHashAndIndex', [hash, index])
      return decode(hash, () => headerFromJson(json))
    }),
  )
}

function decode<T>(block: string, decoder: () => T): T {
  try {
    return decoder()
  } catch (cause) {
    if (!(cause instanceof Fault)) throw cause
    const message = `the execution client's block ${block} cannot be decoded: ${messageOf(cause)}`
    throw new Fault('master/client-garbled', message, { block }, { cause })
  }
}
