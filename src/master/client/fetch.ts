/**
 * Fetches blocks and headers from the node, by hash wherever it is known, because two responses for one
 * number may come from different branches. This file checks only that the header hashes to the requested
 * hash. The *executor*, the thread that executes blocks, verifies everything else against the header.
 */
import { blockFromJson, checkedHeaderFromJson, needsRawBlock } from '#ethereum/chain/block/block-json.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type RawBlock, transactionItemsOf } from '#ethereum/chain/block/block-rlp.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromJson, unverifiedHeaderFromJson } from '#ethereum/chain/header/header-json.ts'
import { headerFromRlp } from '#ethereum/chain/header/header-rlp.ts'
import { decodeRlp, encodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import { rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import { jsonBytes, jsonHash, jsonList, jsonNumber, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { Fault, faultCode, messageOf, unlessFault } from '#base/lib/fault.ts'
import { badResponse, decodeResponse } from '#master/decode-response.ts'
import type { ExecutionClient } from './client.ts'

/** The RLP encoding of an empty string, and of zero. */
const RLP_EMPTY = 0x80

/**
 * Fetches the node's chain ID.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchChainId(client: ExecutionClient): Promise<bigint> {
  const id = String(await client.call('eth_chainId', []))
  if (/^(0x[\da-f]+|\d+)$/i.test(id)) return BigInt(id)
  throw new Fault('master/client-bad-response', 'the node returned no chain ID')
}

/**
 * Fetches a full block, or returns undefined if the node does not have it.
 *
 * @throws Fault master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchBlock(client: ExecutionClient, hash: BlockHash): Promise<Block | undefined> {
  const json = await client.call('eth_getBlockByHash', [hash, true])
  if (json === null) return undefined

  const raw = decodeResponse(hash, () => needsRawBlock(json))
    ? await fetchRlpOf(client, hash, json)
    : undefined
  const block = decodeResponse(hash, () => blockFromJson(json, hash, raw))

  const ommerCount = decodeResponse(
    hash,
    () => jsonList(jsonObject(json, 'block')['uncles'] ?? [], 'uncles').length,
  )
  return ommerCount === 0 ? block : { ...block, ommers: await fetchOmmers(client, hash, ommerCount) }
}

/**
 * Fetches a block as RLP, or as JSON if the node does not serve RLP. RLP is faster: for JSON, geth first
 * recovers all senders, whereas the executor recovers those of a raw block while it executes.
 *
 * @throws the errors of `fetchBlock`
 */
export async function fetchBlockToExecute(
  client: ExecutionClient,
  hash: BlockHash,
  profile: { readonly rawBlocks: string | undefined; readonly isDev: boolean },
): Promise<Block | RawBlock | undefined> {
  // Use JSON for a dev node too, because only JSON has the senders of impersonated transactions.
  if (profile.rawBlocks !== 'hash' || profile.isDev) return fetchBlock(client, hash)

  const outcome = await client.request('debug_getRawBlock', [hash])
  const block = 'result' in outcome ? signedBlockIn(outcome.result) : undefined
  return block?.header.hash === hash ? block : fetchBlock(client, hash)
}

/** Returns the raw block in a response, unless it is malformed or has a transaction without a signature. */
function signedBlockIn(result: unknown): RawBlock | undefined {
  try {
    const rlp = jsonBytes(result, 'a raw block')
    const item = decodeRlp(rlp)
    const header = headerFromRlp(encodeRlp(rlpList(rlpList(item, 'a block')[0], 'a header')))
    return transactionItemsOf(item).some(isUnsigned) ? undefined : { header, rlp }
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return undefined
  }
}

/** Returns whether a transaction ends with two empty fields, where r and s would be. */
function isUnsigned(transaction: RlpItem): boolean {
  return transaction instanceof Uint8Array
    ? transaction.at(-1) === RLP_EMPTY && transaction.at(-2) === RLP_EMPTY
    : transaction.at(-1)?.length === 0
}

/**
 * Fetches a raw block by hash, or else by number, which is all that some nodes support. If that returns a
 * block of another branch, the check of the transactions root detects it.
 */
async function fetchRlpOf(client: ExecutionClient, hash: BlockHash, json: unknown): Promise<unknown> {
  const outcome = await client.request('debug_getRawBlock', [hash])
  if ('result' in outcome && outcome.result !== null) return outcome.result
  return client.call('debug_getRawBlock', [jsonObject(json, 'block')['number']])
}

/** Fetches only a block's header, for following parent hashes. */
export async function fetchHeader(client: ExecutionClient, hash: BlockHash): Promise<Header | undefined> {
  const json = await client.call('eth_getBlockByHash', [hash, false])
  return json === null ? undefined : headerOf(client, json, hash)
}

/**
 * Rebuilds a header from JSON. If the result does not have the expected hash, as with a header of an unknown
 * layout, fetches the header as RLP instead.
 *
 * @param wanted the requested hash; by default, the one in the JSON
 */
async function headerOf(client: ExecutionClient, json: unknown, wanted?: BlockHash): Promise<Header> {
  const { number, hash: claimed } = decodeResponse(wanted ?? 'header', () => refIn(jsonObject(json, 'block')))
  const hash = wanted ?? claimed

  try {
    return checkedHeaderFromJson(json, hash)
  } catch (error) {
    if (!(error instanceof Fault)) throw error

    // Try the number too, because some nodes serve raw headers and blocks only by number.
    for (const selector of [hash, `0x${number.toString(16)}`]) {
      for (const method of ['debug_getRawHeader', 'debug_getRawBlock']) {
        const raw = await fetchOptional(client, method, [selector])
        const header = unlessFault(() => headerIn(decodeRlp(jsonBytes(raw, method))))
        if (header?.hash === hash) return header
      }
    }
    throw badResponse(wanted ?? String(number), error)
  }
}

/** Decodes a header, or the header of a block. */
function headerIn(item: RlpItem): Header {
  const [first] = rlpList(item, 'a header or block')
  return headerFromRlp(encodeRlp(Array.isArray(first) ? first : item))
}

/** Calls a method that the node may lack. Returns undefined if it responds with an error. */
export async function fetchOptional(
  client: Pick<ExecutionClient, 'request'>,
  method: string,
  params: readonly unknown[],
): Promise<unknown> {
  const outcome = await client.request(method, params)
  return 'result' in outcome ? outcome.result : undefined
}

/**
 * Fetches the number and hash of the block at a tag or number. Returns undefined if there is none, such as
 * `finalized` before the first finality or on a dev chain.
 */
export async function fetchRef(client: ExecutionClient, tag: string | number): Promise<BlockRef | undefined> {
  const found = await fetchRefWithGas(client, tag)
  return found && { number: found.number, hash: found.hash }
}

/** Like `fetchRef`, but also returns the gas that the block has used, or 0 if the node does not report it. */
export async function fetchRefWithGas(
  client: ExecutionClient,
  tag: string | number,
): Promise<(BlockRef & { readonly gasUsed: number }) | undefined> {
  const selector = typeof tag === 'number' ? `0x${tag.toString(16)}` : tag
  const outcome = await client.request('eth_getBlockByNumber', [selector, false])
  if ('error' in outcome || outcome.result === null) return undefined

  return decodeResponse(selector, () => {
    const json = jsonObject(outcome.result, 'block')
    return { ...refIn(json), gasUsed: Number(json['gasUsed']) || 0 }
  })
}

function refIn(json: ReturnType<typeof jsonObject>): BlockRef {
  return { number: jsonNumber(json['number'], 'number'), hash: jsonHash(json['hash'], 'hash') as BlockHash }
}

/** A head of the node, as it reports it. `timestamp` is in seconds. */
export type ClientHead = BlockRef & {
  readonly timestamp: number
  readonly parentHash?: unknown
  readonly transactions?: number
}

/** Fetches the latest block, or the one at `number`. Returns undefined if there is none. */
export async function fetchHead(client: ExecutionClient, number?: number): Promise<ClientHead | undefined> {
  const selector = number === undefined ? 'latest' : `0x${number.toString(16)}`
  const outcome = await client.request('eth_getBlockByNumber', [selector, false])
  if ('error' in outcome || outcome.result === null) return undefined

  return decodeResponse(selector, () => {
    const json = jsonObject(outcome.result, 'block')
    return {
      ...refIn(json),
      timestamp: jsonNumber(json['timestamp'], 'timestamp'),
      parentHash: json['parentHash'],
      ...(Array.isArray(json['transactions']) && { transactions: json['transactions'].length }),
    }
  })
}

/** Fetches a header by number, for a block whose hash is not known yet. */
export async function fetchHeaderAt(client: ExecutionClient, number: number): Promise<Header | undefined> {
  const json = await client.call('eth_getBlockByNumber', [`0x${number.toString(16)}`, false])
  return json === null ? undefined : headerOf(client, json)
}

/**
 * Fetches the header of block 0. geth prunes that block's body with the rest of its old history (EIP-4444),
 * and then serves only the header.
 *
 * The returned hash, which identifies the chain, is the one that the node reports, even if the header does
 * not hash to it. op-reth lacks the genesis state of OP Mainnet, and reports that block with another state
 * root.
 *
 * @throws Fault master/client-error, master/client-bad-response, and the errors of ExecutionClient.call
 */
export async function fetchGenesisHeader(client: ExecutionClient): Promise<Header> {
  let reason = 'is it still starting?'
  try {
    const json = await client.call('eth_getBlockByNumber', ['0x0', false])
    if (json !== null) return await genesisHeaderOf(client, json)
  } catch (error) {
    if (faultCode(error) !== 'master/client-error') throw error
    reason = messageOf(error)
  }

  const outcome = await client.request('eth_getHeaderByNumber', ['0x0'])
  if ('error' in outcome || outcome.result === null)
    throw new Fault('master/client-error', `the node has no block 0: ${reason}`)
  return genesisHeaderOf(client, outcome.result)
}

/** Like `headerOf`, but accepts the node's hash if no form of the header hashes to it. */
function genesisHeaderOf(client: ExecutionClient, json: unknown): Promise<Header> {
  return headerOf(client, json).catch((error: unknown) => {
    if (faultCode(error) !== 'master/client-bad-response') throw error
    return decodeResponse('0', () => ({
      ...unverifiedHeaderFromJson(json),
      ...refIn(jsonObject(json, 'block')),
    }))
  })
}

/** Fetches a block's ommer headers. Only pre-Merge blocks have any. */
function fetchOmmers(client: ExecutionClient, hash: BlockHash, count: number): Promise<Header[]> {
  const indexes = Array.from({ length: count }, (_, index) => `0x${index.toString(16)}`)
  return Promise.all(
    indexes.map(async (index) => {
      const json = await client.call('eth_getUncleByBlockHashAndIndex', [hash, index])
      return decodeResponse(hash, () => headerFromJson(json))
    }),
  )
}
