/**
 * Chooses how to get the state that blocks read from a client: by witnesses if it has them, else by proofs of
 * single keys, which every geth offers. Access lists of blocks name these keys from Amsterdam on.
 */
import { jsonBytes, jsonList, jsonObject } from '#chain/codec/json-fields.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { equalBytes } from '#lib/bytes.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { CODE } from '#rpc/errors.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchHeader, fetchRef } from '#master/client/fetch.ts'
import { fetchWitness } from '#master/client/fetch-witness.ts'
import { fetchListedKeys, type ListingClient } from './proofs/listed-keys.ts'
import { type ProofParts, proofsWay } from './proofs/proofs-way.ts'
import { wordWay } from './proofs/word-way.ts'
import type { Way } from './source.ts'
import { witnessWay } from './witness.ts'

export interface WayParts extends ProofParts {
  /** A connection of its own for witnesses, so that no light call waits behind megabytes. */
  readonly heavy: ExecutionClient
  readonly log: Logger
}

const NO_METHOD = -32601
const NOBODY = `0x${'00'.repeat(20)}`

/**
 * @param isDev the client is for development (dev-client.ts)
 * @throws Fault master/no-state, and those of ExecutionClient.ask
 */
export async function chooseWay(client: ExecutionClient, parts: WayParts, isDev: boolean): Promise<Way> {
  const { log, heavy } = parts
  if (isDev) {
    log.info('blocks are executed on what the client says, because it is for development', {
      source: 'trace',
    })
    return wordWay(client, parts)
  }
  const noWitnesses = await whyNoWitness(client, heavy)
  if (noWitnesses === undefined) {
    log.info('blocks are proven by witnesses of the client', { source: 'witness' })
    return witnessWay(client, { heavy, proofs: proofsWay(client, 'proofs', parts), clock: parts.clock, log })
  }
  const noProofs = await whyNoProofs(client)
  if (noProofs === undefined) {
    const why = `debug_executionWitness: ${noWitnesses}`
    const source = (await givesAccessLists({ client, engine: parts.engine })) ? 'bal' : 'proofs'
    log.info('blocks are proven by eth_getProof, which costs the client more than witnesses', { source, why })
    return proofsWay(client, source, parts)
  }
  throw new Fault(
    'master/no-state',
    `the execution client offers neither debug_executionWitness (${noWitnesses}) nor eth_getProof (${noProofs}), and a master without --genesis needs one of them: give the client's socket (--client ipc:PATH), or start geth with --http.api eth,net,web3,debug`,
    { witness: noWitnesses, proofs: noProofs },
  )
}

/**
 * Undefined if it answers.
 * @throws Fault master/client-error if it has the method, and no witness at the moment
 */
async function whyNoWitness(client: ExecutionClient, heavy: ExecutionClient): Promise<string | undefined> {
  const head = await newest(client)
  const outcome = await fetchWitness(heavy, head.hash)
  if ('witness' in outcome) return undefined
  // bor's method of this name takes no hash.
  if (outcome.error.code === NO_METHOD || outcome.error.code === CODE.invalidParams)
    return outcome.error.message
  // The method is there. The genesis has no parent, so it has no witness.
  if (head.number === 0 || outcome.error.code === CODE.tooLarge) return undefined
  const { error } = outcome
  throw new Fault('master/client-error', `the execution client gave no witness: ${error.message}`, {
    ...error,
  })
}

/** Undefined if its proofs lead to the state root of its newest block. */
async function whyNoProofs(client: ExecutionClient): Promise<string | undefined> {
  const { hash } = await newest(client)
  const outcome = await client.ask('eth_getProof', [NOBODY, [], { blockHash: hash }])
  if ('error' in outcome) return outcome.error.message
  const header = await fetchHeader(client, hash)
  if (header === undefined) return 'its newest block is gone'
  try {
    const [root] = jsonList(jsonObject(outcome.result, 'a proof')['accountProof'], 'accountProof')
    const found = root === undefined ? undefined : keccak256(jsonBytes(root, 'a node'))
    if (found !== undefined && equalBytes(found, header.stateRoot)) return undefined
    return 'its proofs do not lead to the state root'
  } catch (thrown) {
    if (!(thrown instanceof Fault)) throw thrown
    return messageOf(thrown)
  }
}

async function givesAccessLists(from: ListingClient): Promise<boolean> {
  const header = await fetchHeader(from.client, (await newest(from.client)).hash)
  return header !== undefined && (await fetchListedKeys(from, header)) !== undefined
}

async function newest(client: ExecutionClient) {
  const head = await fetchRef(client, 'latest')
  if (head === undefined) throw new Fault('master/client-error', 'the execution client has no newest block')
  return head
}
