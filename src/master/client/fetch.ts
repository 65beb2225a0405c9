/**
 * Fetches blocks and headers from the execution client, by hash wherever it is known, because two responses
 * for one number may come from different branches. Responses are only decoded here. The header must hash to
 * the requested hash, and the executor verifies everything else against the header.
 */
import { blockFromJson, checkedHeaderFromJson, needsRawBlock } from '#chain/block/block-json.ts'
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Block } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromJson } from '#chain/header/header-json.ts'
import { jsonHash, jsonList, jsonNumber, jsonObject } from '#chain/codec/json-fields.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { ExecutionClient } from './client.ts'

/**
 * Fetches the client's chain ID.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchChainId(client: ExecutionClient): Promise<bigint> {
  const id = String(await client.call('eth_chainId', []))
  if (/^(0x[\da-f]+|\d+)$/i.test(id)) return BigInt(id)
  throw new Fault('master/client-bad-response', 'the execution client returned no chain ID')
}

/**
 * Fetches a full block, or returns undefined if the client does not have it.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchBlock(client: ExecutionClient, hash: BlockHash): Promise<Block | undefined> {
  const json = await client.call('eth_getBlockByHash', [hash, true])
  if (json === null) return undefined
  const raw = decode(hash, () => needsRawBlock(json)) ? await fetchRawBlock(client, hash, json) : undefined
  const block = decode(hash, () => blockFromJson(json, hash, raw))
  const ommers = decode(hash, () => jsonList(jsonObject(json, 'block')['uncles'] ?? [], 'uncles').length)
  return ommers === 0 ? block : { ...block, ommers: await fetchOmmers(client, hash, ommers) }
}

/** Some clients serve a raw block only by number. The transactions root exposes one from another branch. */
async function fetchRawBlock(client: ExecutionClient, hash: BlockHash, json: unknown): Promise<unknown> {
  const outcome = await client.request('debug_getRawBlock', [hash])
  if ('result' in outcome && outcome.result !== null) return outcome.result
  return client.call('debug_getRawBlock', [jsonObject(json, 'block')['number']])
}

/** Fetches only a block's header, for following parent hashes. */
export async function fetchHeader(client: ExecutionClient, hash: BlockHash): Promise<Header | undefined> {
  const json = await client.call('eth_getBlockByHash', [hash, false])
  return json === null ? undefined : decode(hash, () => checkedHeaderFromJson(json, hash))
}

/**
 * Fetches the number and hash of the block at a tag or number. Returns undefined if there is none, such as
 * `finalized` before the first finality or on a dev chain.
 */
export async function fetchRef(client: ExecutionClient, tag: string | number): Promise<BlockRef | undefined> {
  const selector = typeof tag === 'number' ? `0x${tag.toString(16)}` : tag
  const outcome = await client.request('eth_getBlockByNumber', [selector, false])
  if ('error' in outcome || outcome.result === null) return undefined
  return decode(selector, () => refIn(jsonObject(outcome.result, 'block')))
}

function refIn(json: ReturnType<typeof jsonObject>): BlockRef {
  return { number: jsonNumber(json['number'], 'number'), hash: jsonHash(json['hash'], 'hash') as BlockHash }
}

/**
 * Fetches the latest block, or the one at `number`, with its timestamp in seconds. Returns undefined if there
 * is none.
 */
export async function fetchHead(
  client: ExecutionClient,
  number?: number,
): Promise<(BlockRef & { readonly timestamp: number }) | undefined> {
  const selector = number === undefined ? 'latest' : `0x${number.toString(16)}`
  const outcome = await client.request('eth_getBlockByNumber', [selector, false])
  if ('error' in outcome || outcome.result === null) return undefined
  return decode(selector, () => {
    const json = jsonObject(outcome.result, 'block')
    return { ...refIn(json), timestamp: jsonNumber(json['timestamp'], 'timestamp') }
  })
}

/** Fetches a header by number, for a block whose hash is not known yet. */
export async function fetchHeaderAt(client: ExecutionClient, number: number): Promise<Header | undefined> {
  const json = await client.call('eth_getBlockByNumber', [`0x${number.toString(16)}`, false])
  return json === null ? undefined : decode(String(number), () => headerFromJson(json))
}

/**
 * Fetches the header of block 0. geth prunes that block's body with the rest of its old history (EIP-4444),
 * and then serves only the header.
 *
 * @throws Fault master/client-error, master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchGenesisHeader(client: ExecutionClient): Promise<Header> {
  let reason = 'is it still starting?'
  try {
    const header = await fetchHeaderAt(client, 0)
    if (header !== undefined) return header
  } catch (error) {
    if (faultCode(error) !== 'master/client-error') throw error
    reason = messageOf(error)
  }
  const outcome = await client.request('eth_getHeaderByNumber', ['0x0'])
  if ('error' in outcome || outcome.result === null)
    throw new Fault('master/client-error', `the execution client has no block 0: ${reason}`)
  return decode('0', () => headerFromJson(outcome.result))
}

/** Fetches a block's ommer headers. Only pre-Merge blocks have any. */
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
    const message = `cannot decode block ${block} from execution client: ${messageOf(cause)}`
    throw new Fault('master/client-bad-response', message, { block }, { cause })
  }
}
