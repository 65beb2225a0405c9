/**
 * Parses a genesis file in geth's format into the chain config, the initial state and the same header that
 * geth builds. If geth accepts a file, Drover either computes the same genesis hash, or refuses the file and
 * names the key that it does not support.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, utf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { checkForkOrder, ethereumFamily } from '#ethereum/chain/ethereum/schedule.ts'
import { activationOf } from './activation.ts'
import { nearestConfig, parseChainConfig } from './fork-schedule.ts'
import type { Genesis } from './genesis.ts'
import { GenesisAlloc } from './genesis-alloc.ts'
import { GenesisFields } from './genesis-fields.ts'
import { headerFromFields, type HeaderFields } from '#ethereum/chain/header/header-rlp.ts'
import { exactIntegers, JsonDocument } from '#ethereum/chain/codec/json-document.ts'
import { presetConfig } from './presets.ts'
import { ommersHash, requestsHash } from '#ethereum/chain/block/roots.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { toBlockHash } from '#ethereum/chain/codec/rlp-fields.ts'
import { type ChainConfig, isActive, type Rules } from './rules.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'

const DEFAULT_GAS_LIMIT = 4_712_388n
const DEFAULT_DIFFICULTY = 131_072n
const INITIAL_BASE_FEE = 1_000_000_000n

/**
 * Parses a genesis file, given as text or UTF-8. Its `config` may be the name of a built-in config, such as
 * `mainnet`. The result refers to the file's bytes, from which it decodes the state on demand.
 *
 * @throws Fault chain/genesis, chain/unsupported-rules, chain/unknown-fork
 */
export function parseGenesis(file: string | Uint8Array): Genesis {
  const { config, header, alloc } = validate(typeof file === 'string' ? utf8(file) : file)
  return {
    config,
    header: headerFromFields({ ...header, stateRoot: alloc.stateRoot() }),
    accounts: { [Symbol.iterator]: () => alloc.accounts() },
    slots: { [Symbol.iterator]: () => alloc.slots() },
    codes: { [Symbol.iterator]: () => alloc.codes() },
  }
}

/**
 * Validates a whole genesis file and returns its config. It skips the state root, which takes most of the time.
 *
 * @throws the faults of `parseGenesis`
 */
export function parseGenesisConfig(file: Uint8Array): ChainConfig {
  return validate(file).config
}

/**
 * Returns the chain ID of a genesis file, or of a file with only its `config`. It reads nothing but the config.
 *
 * @throws Fault chain/genesis, chain/unsupported-rules
 */
export function parseChainId(file: Uint8Array): ChainConfig['chainId'] {
  if (!isGenesisFile(file)) return parseConfigText(decodeUtf8Lossy(file)).chainId
  const document = new JsonDocument(file)
  return explained('genesis', () =>
    parseChainConfig(configIn(new GenesisFields(document, document.root, ''))),
  ).chainId
}

/**
 * Returns whether a file is a whole genesis, and not only its `config`.
 *
 * @throws Fault chain/genesis if it is not a JSON object
 */
export function isGenesisFile(file: Uint8Array): boolean {
  const document = new JsonDocument(file)
  return explained('genesis or chain config', () => document.struct(document.root, 'the file').has('config'))
}

/**
 * Parses the JSON text of a genesis `config` in geth's format.
 *
 * @throws Fault chain/genesis, chain/unsupported-rules
 */
export function parseConfigText(text: string): ChainConfig {
  return explained('chain config', () => parseChainConfig(JSON.parse(text, exactIntegers)))
}

/** Runs `parse`, and rethrows a syntax error or malformed value as Fault chain/genesis. */
function explained<T>(what: string, parse: () => T): T {
  try {
    return parse()
  } catch (cause) {
    if (!(cause instanceof SyntaxError) && faultCode(cause) !== 'chain/malformed') throw cause
    const message = `invalid ${what} (expected geth's format): ${messageOf(cause)}`
    throw new Fault('chain/genesis', message, {}, { cause })
  }
}

function configIn(fields: GenesisFields): unknown {
  const given = fields.value('config')
  return typeof given === 'string' ? presetConfig(given) : given
}

/** Parses and validates a genesis file. The header in the result still lacks its state root. */
function validate(file: Uint8Array): { config: ChainConfig; header: HeaderFields; alloc: GenesisAlloc } {
  return explained('genesis', () => {
    const document = new JsonDocument(file)
    const fields = new GenesisFields(document, document.root, '')

    const json = configIn(fields)
    checkForkOrder(json)
    const config = parseChainConfig(json)

    const alloc = new GenesisAlloc(document, fields.field('alloc'))
    const first = firstFields(fields, config)
    checkTrie(config, first.timestamp)

    // Build the header with the nearest rules, or with Ethereum's if the chain has no rule set (`noRules`).
    // Block 0 most likely has the fields of the known forks even then, and a master later compares this
    // header with its node's.
    const nearest = config.noRules === undefined ? nearestConfig(config) : ethereumFamily.read(config.json)
    const rules = nearest.rulesAt(0, first.timestamp)
    checkLondon(config, rules)

    return { config, alloc, header: headerFromFields({ ...first, ...ownFields(fields, rules, alloc) }) }
  })
}

/** Returns the header fields that exist since Frontier, as in geth's Genesis.ToBlock. */
function firstFields(fields: GenesisFields, { json }: ChainConfig): HeaderFields {
  if ((fields.quantity('number', 64) ?? 0n) !== 0n)
    throw new Fault('chain/malformed', 'genesis block number must be 0')

  const mixHash = fields.bytes('mixHash', 32) ?? new Uint8Array(32)
  const isMined = json['ethash'] !== undefined && mixHash.every((byte) => byte === 0)

  return {
    parentHash: toBlockHash(fields.bytes('parentHash', 32) ?? new Uint8Array(32)),
    ommersHash: ommersHash([]),
    beneficiary: fields.bytes('coinbase', 20) ?? new Uint8Array(20),
    stateRoot: fromHex(EMPTY_TRIE_ROOT),
    transactionsRoot: fromHex(EMPTY_TRIE_ROOT),
    receiptsRoot: fromHex(EMPTY_TRIE_ROOT),
    logsBloom: new Uint8Array(256),
    difficulty: fields.quantity('difficulty', 256) ?? (isMined ? DEFAULT_DIFFICULTY : 0n),
    number: 0,
    gasLimit: fields.quantity('gasLimit', 64) || DEFAULT_GAS_LIMIT,
    gasUsed: fields.quantity('gasUsed', 64) ?? 0n,
    timestamp: Number(fields.quantity('timestamp', 53) ?? 0n),
    extraData: fields.bytes('extraData') ?? new Uint8Array(0),
    mixHash,
    nonce: bigintTo(fields.quantity('nonce', 64) ?? 0n, 8),
  }
}

/** Rejects a state that is not in a Merkle Patricia trie, because the genesis hash depends on its root. */
function checkTrie({ json }: ChainConfig, timestamp: number): void {
  const key =
    ['enableVerkleAtGenesis', 'enableUBTAtGenesis'].find((one) => json[one] === true) ??
    ['binaryTrieTime'].find((one) => (activationOf(json, one) ?? Infinity) <= timestamp)
  if (key === undefined) return
  throw new Fault(
    'chain/unsupported-rules',
    `config.${key} selects a state trie that this release cannot compute or prove`,
    { key },
  )
}

/** Rejects proof of stake under rules older than London's. geth allows it, but the EVM has no such fork. */
function checkLondon({ json }: ChainConfig, rules: Rules): void {
  // Assume London from genesis if Shanghai is scheduled, because files for anvil name only the newest forks.
  const isImplied = activationOf(json, 'shanghaiTime') !== undefined
  const london = activationOf(json, 'londonBlock') ?? (isImplied ? 0 : undefined)
  if (london === 0 || !isActive(rules, 'merge')) return

  throw new Fault(
    'chain/unsupported-rules',
    `config.londonBlock is ${london ?? 'missing'}, but this release needs it to be 0 on a chain that starts after the Merge`,
    { key: 'londonBlock' },
  )
}

/**
 * Returns the header fields added from London on, adjusted to the ways in which the chain's header differs
 * from Ethereum's.
 */
function ownFields(fields: GenesisFields, rules: Rules, alloc: GenesisAlloc): Partial<HeaderFields> {
  const { requests, withdrawalsAccount } = rules.set
  const { requestsHash: hash, ...others } = laterFields(fields, rules)
  // Drop `requestsHash` on a chain that lacks it, but keep the other fields. Polygon's bor gives block 0 the
  // fields of Shanghai and Cancun, although no later header has them.
  const kept = hash === undefined || requests === 'absent' ? others : { ...others, requestsHash: hash }

  // On some chains, `withdrawalsRoot` is the storage root of one account, and not the root of a list.
  if (withdrawalsAccount === undefined) return kept
  return { ...kept, withdrawalsRoot: alloc.storageRoot(withdrawalsAccount) ?? new Uint8Array(32) }
}

/**
 * Returns the header fields added from London on. Like geth, it also keeps a base fee that the file sets
 * before London, and excess blob gas that it sets before Cancun. In the second case `blobGasUsed`, which
 * precedes that field in the header, is encoded as 0.
 */
function laterFields(fields: GenesisFields, rules: Rules): Partial<HeaderFields> {
  const baseFeePerGas =
    fields.quantity('baseFeePerGas', 256) ?? (isActive(rules, 'london') ? INITIAL_BASE_FEE : undefined)
  const excessBlobGas = fields.quantity('excessBlobGas', 64)
  if (excessBlobGas !== undefined && !isActive(rules, 'shanghai'))
    throw new Fault('chain/malformed', 'excessBlobGas is set before Shanghai, which gives an invalid header')

  return {
    ...(baseFeePerGas !== undefined && { baseFeePerGas }),
    ...(isActive(rules, 'shanghai') && { withdrawalsRoot: fromHex(EMPTY_TRIE_ROOT) }),
    ...(excessBlobGas !== undefined && { blobGasUsed: 0n, excessBlobGas }),
    ...(isActive(rules, 'cancun') && {
      blobGasUsed: fields.quantity('blobGasUsed', 64) ?? 0n,
      excessBlobGas: excessBlobGas ?? 0n,
      parentBeaconBlockRoot: new Uint8Array(32),
    }),
    ...(isActive(rules, 'prague') && { requestsHash: requestsHash([]) }),
    ...(isActive(rules, 'amsterdam') && {
      blockAccessListHash: keccak256(encodeRlp([])),
      slotNumber: fields.quantity('slotNumber', 64) ?? 0n,
    }),
  }
}
