/**
 * Chooses how a stateless master fetches the state that a block reads. It prefers witnesses, and falls back
 * to `eth_getProof`, which every geth serves. Since Amsterdam, block access lists name the keys to prove.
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
import { fetchAccessListKeys, type AccessListSource } from './proofs/access-list-keys.ts'
import { type ProofDeps, proofsStrategy } from './proofs/proofs-strategy.ts'
import { unprovenStrategy } from './proofs/unproven-strategy.ts'
import type { StateStrategy } from './source.ts'
import { witnessStrategy } from './witness-strategy.ts'

export interface StrategyDeps extends ProofDeps {
  /** A dedicated connection for witnesses, so that small calls do not queue behind megabytes. */
  readonly heavy: ExecutionClient
  readonly log: Logger
}

const METHOD_NOT_FOUND = -32601
const ZERO_ADDRESS = `0x${'00'.repeat(20)}`

/**
 * Probes the client and returns the best strategy that it supports.
 *
 * @param isDev whether the client is a dev node (dev-node.ts)
 * @throws Fault master/no-state, and the errors of ExecutionClient.request
 */
export async function chooseStrategy(
  client: ExecutionClient,
  deps: StrategyDeps,
  isDev: boolean,
): Promise<StateStrategy> {
  const { log, heavy } = deps
  if (isDev) {
    log.info('execution client is a dev node; executing blocks on unproven state', {
      source: 'trace',
    })
    return unprovenStrategy(client, deps)
  }
  const noWitnesses = await noWitnessReason(client, heavy)
  if (noWitnesses === undefined) {
    log.info('verifying blocks with witnesses from execution client', { source: 'witness' })
    return witnessStrategy(client, {
      heavy,
      proofs: proofsStrategy(client, 'proofs', deps),
      clock: deps.clock,
      log,
    })
  }
  const noProofs = await noProofsReason(client)
  if (noProofs === undefined) {
    const reason = `debug_executionWitness: ${noWitnesses}`
    const source = (await servesAccessLists({ client, engine: deps.engine })) ? 'bal' : 'proofs'
    log.info('verifying blocks with eth_getProof, which loads the client more than witnesses', {
      source,
      reason,
    })
    return proofsStrategy(client, source, deps)
  }
  throw new Fault(
    'master/no-state',
    `the execution client supports neither debug_executionWitness (${noWitnesses}) nor eth_getProof (${noProofs}), and a master without --genesis needs one of them: connect over IPC (--client ipc:PATH), or start geth with --http.api eth,net,web3,debug`,
    { witness: noWitnesses, proofs: noProofs },
  )
}

/**
 * Returns why the client cannot serve witnesses, or undefined if it can.
 *
 * @throws Fault master/client-error if it has the method but cannot produce a witness at the moment
 */
async function noWitnessReason(client: ExecutionClient, heavy: ExecutionClient): Promise<string | undefined> {
  const head = await fetchLatest(client)
  const outcome = await fetchWitness(heavy, head.hash)
  if ('witness' in outcome) return undefined
  // bor's method of this name takes no hash.
  if (outcome.error.code === METHOD_NOT_FOUND || outcome.error.code === CODE.invalidParams)
    return outcome.error.message
  // The method exists. The genesis block has no parent, and therefore no witness.
  if (head.number === 0 || outcome.error.code === CODE.tooLarge) return undefined
  const { error } = outcome
  throw new Fault('master/client-error', `the execution client returned no witness: ${error.message}`, {
    ...error,
  })
}

/**
 * Returns why `eth_getProof` is unusable, or undefined if its proofs lead to the latest block's state root.
 */
async function noProofsReason(client: ExecutionClient): Promise<string | undefined> {
  const { hash } = await fetchLatest(client)
  const outcome = await client.request('eth_getProof', [ZERO_ADDRESS, [], { blockHash: hash }])
  if ('error' in outcome) return outcome.error.message
  const header = await fetchHeader(client, hash)
  if (header === undefined) return 'its latest block is no longer available'
  try {
    const [root] = jsonList(jsonObject(outcome.result, 'a proof')['accountProof'], 'accountProof')
    const found = root === undefined ? undefined : keccak256(jsonBytes(root, 'a node'))
    if (found !== undefined && equalBytes(found, header.stateRoot)) return undefined
    return 'its proofs do not lead to the state root'
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return messageOf(error)
  }
}

async function servesAccessLists(from: AccessListSource): Promise<boolean> {
  const header = await fetchHeader(from.client, (await fetchLatest(from.client)).hash)
  return header !== undefined && (await fetchAccessListKeys(from, header)) !== undefined
}

async function fetchLatest(client: ExecutionClient) {
  const head = await fetchRef(client, 'latest')
  if (head === undefined)
    throw new Fault('master/client-error', 'the execution client returned no latest block')
  return head
}
