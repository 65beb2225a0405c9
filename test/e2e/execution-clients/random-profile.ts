/** Draws a node profile at random: any subset of methods, any way to refuse, any windows. */
import { createPrng, type Prng } from '#base/lib/prng.ts'
import type { Reply } from '#test/support/rpc-server.ts'
import { CONFIG_FORMS, failure, type Profile, PROFILES } from './profiles.ts'

/** Methods that execution clients do differ in. */
const OPTIONAL = [
  ...['web3_clientVersion', 'net_version', 'admin_nodeInfo', 'admin_addTrustedPeer', 'debug_chainConfig'],
  ...[
    'debug_executionWitness',
    'debug_executionWitnessByBlockHash',
    'debug_getRawBlock',
    'debug_getRawReceipts',
  ],
  ...[
    'eth_capabilities',
    'eth_config',
    'eth_getProof',
    'eth_createAccessList',
    'eth_subscribe',
    'eth_syncing',
  ],
  ...['eth_getHeaderByNumber', 'eth_getHeaderByHash', 'eth_getBlockReceipts', 'eth_getStorageValues'],
]
/** Methods that every execution client has, but a provider's filter may not. */
const BASIC = [
  ...['eth_chainId', 'eth_blockNumber', 'eth_getBlockByNumber', 'eth_getBlockByHash'],
  ...['eth_getCode', 'eth_getBalance', 'eth_getStorageAt', 'eth_call'],
]
/** Among them are the codes to which Drover or geth give a meaning: too large, try again, reverted, pruned. */
const CODES = [
  -32601, -32600, -32602, -32603, -32604, -32000, -32001, -32002, -32003, -32005, 3, 4444, 0, 403,
]
const MESSAGES = [
  'Method not found',
  'not supported',
  '$method is disabled',
  'forbidden',
  'Internal error',
  '',
]
/** Messages for a missing block or state that no known execution client has. */
const NO_DATA_MESSAGES = ['cannot resolve $block', 'no such entry', 'Internal error', '']
const WINDOWS = [0, 1, 2, 5, 16, 31, 63, 64, 127, 256, Number.POSITIVE_INFINITY]

export function randomProfile(seed: number): Profile {
  const prng = createPrng(seed)
  const some = (all: readonly string[], share: number): string[] => all.filter(() => prng.chance(share))
  const known = prng.pick(Object.values<Profile>(PROFILES))
  const notOffered = [...some(OPTIONAL, 0.25), ...some(BASIC, 0.05)]
  const stubs = some(notOffered, 0.3)
  const window = (): number => (prng.chance(0.4) ? Number.POSITIVE_INFINITY : prng.pick(WINDOWS))
  const reworded = (reply: Reply): Reply => (prng.chance(0.6) ? anyError(prng, NO_DATA_MESSAGES) : reply)
  return {
    version: prng.chance(0.5) ? known.version : 'unheard-of/v0.1.0',
    transport: prng.pick(['ipc', 'ws', 'http', 'http+ws']),
    namespaces: ['eth', ...some(['net', 'web3', 'debug', 'admin', 'txpool'], 0.75)],
    missing: ['debug_executionWitnessByHash', ...notOffered.filter((method) => !stubs.includes(method))],
    fixed: Object.fromEntries(
      stubs.map((method) => [method, prng.chance(0.6) ? { result: null } : anyError(prng)]),
    ),
    byNumberOnly: some(['debug_executionWitness', 'debug_getRawBlock'], 0.2),
    witnessHeaders: prng.pick(['json', 'rlp']),
    windows: { proofs: window(), state: window(), history: Math.max(window(), window()) },
    keepsSideChains: prng.chance(0.5),
    configs: { nodeInfo: prng.pick(CONFIG_FORMS), debug: prng.pick(CONFIG_FORMS) },
    capabilities: prng.chance(0.75) ? 'accurate' : 'stateDisabled',
    servesSnap: prng.chance(0.5),
    dialect: {
      ...known.dialect,
      namespaceOff: anyError(prng),
      unknownMethod: anyError(prng),
      unknownBlock: reworded(known.dialect.unknownBlock),
      beyondProofWindow: reworded(known.dialect.beyondProofWindow),
      prunedState: reworded(known.dialect.prunedState),
    },
  }
}

function anyError(prng: Prng, messages = MESSAGES): Reply {
  return failure(prng.chance(0.8) ? prng.pick(CODES) : prng.between(-40_000, 1_000), prng.pick(messages))
}
