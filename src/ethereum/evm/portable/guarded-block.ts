/**
 * Prepares a block's profile for running portable calls. They run under the EVM's *guard*, which aborts a
 * call at any opcode that the profile has not confirmed to behave as on the node. Until the master has probed
 * a block and so made its profile, the block may *borrow* that of an ancestor.
 */
import type { CallProfile } from '#ethereum/chain/call-profile.ts'
import { hasReached } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { ListedProfile } from '#ethereum/chain/listed-profile.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { OPCODES } from './assemble.ts'
import { readNativeToken } from './native-tokens.ts'
import { blockProbe } from './probe.ts'
import { environmentOf, originOf } from './profile.ts'

/** The maximum distance, in blocks, to an ancestor whose profile a block may borrow. */
export const BORROWED_BLOCKS = 8

/**
 * What only a block's own profile can confirm: the opcodes that read the block's environment, apart from the
 * timestamp and the chain id, and the exact gas that a call starts with, without and with a gas limit.
 */
const NOT_BORROWED = ['NUMBER', 'COINBASE', 'PREVRANDAO', 'GASLIMIT', 'BASEFEE', 'BLOBBASEFEE', 'BLOCKHASH', 'defaultGas', 'givenGas'] // biome-ignore format: one table

/** A profile, prepared for runs at one block. */
export interface GuardedBlock<Profile extends CallProfile = ListedProfile> {
  readonly profile: Profile
  readonly header: Header
  readonly isBorrowed: boolean
  readonly environment: EvmEnvironment
  /** `environment`, with the EVM's guard turned on. */
  readonly guarded: EvmEnvironment
  /** The sender of a call that names none. */
  readonly origin: Uint8Array
  readonly gasCap: bigint
}

/** Prepares the profile of the block with this header. */
export function guardBlock<Profile extends CallProfile>(
  profile: Profile,
  header: Header,
): GuardedBlock<Profile> {
  // Leave BLOCKHASH unconfirmed on a chain whose opcodes return the numbers or hashes of another chain,
  // because the store does not have those. `profile.environment` has what the opcodes returned at the node,
  // with BLOCKHASH applied to the previous block.
  const { NUMBER, BLOCKHASH } = profile.environment
  const hasOwnHashes = Number(NUMBER) === header.number && BigInt(BLOCKHASH) === BigInt(header.parentHash)
  const unconfirmed = new Set([...profile.unconfirmed, ...(hasOwnHashes ? [] : ['BLOCKHASH'])])

  // Build a bitmap with one bit for each opcode. Set it for those that the master's probe tests and that are
  // confirmed.
  const confirmedOpcodes = new Uint8Array(32)
  for (const name of blockProbe().items.flatMap((item) => item.name?.split(' ') ?? [])) {
    const opcode = OPCODES.get(name)
    if (opcode === undefined || unconfirmed.has(name)) continue
    confirmedOpcodes[opcode >> 3] = (confirmedOpcodes[opcode >> 3] as number) | (1 << (opcode & 7))
  }

  const environment = { ...environmentOf(profile), nativeContracts: readNativeToken }
  return {
    profile,
    header,
    isBorrowed: false,
    environment,
    guarded: { ...environment, confirmedOpcodes },
    origin: originOf(profile),
    gasCap: BigInt(profile.gasCap),
  }
}

/** Prepares an ancestor's profile for the block with this header. Returns undefined if a known fork lies between them. */
export function borrowBlock<Profile extends CallProfile>(
  lender: GuardedBlock<Profile>,
  header: Header,
): GuardedBlock<Profile> | undefined {
  const { profile } = lender
  if (profile.laterForks.some((fork) => hasReached(header, fork))) return undefined

  // Take the timestamp from this block's header. It counts as confirmed only if, at the ancestor, the node's
  // TIMESTAMP returned the timestamp in the header. The ancestor's confirmations of how the node estimates
  // gas (`hasEstimates`) and of a call's minimum gas (`hasGasFloor`) are not borrowed.
  const hasHeaderTime = Number(profile.environment.TIMESTAMP) === lender.header.timestamp
  const borrowed: Profile = {
    ...profile,
    block: { number: header.number, hash: header.hash },
    environment: {
      ...profile.environment,
      TIMESTAMP: `0x${header.timestamp.toString(16)}`,
      COINBASE: toHex(header.beneficiary), // the guard aborts a call to this address
    },
    unconfirmed: [...profile.unconfirmed, ...NOT_BORROWED, ...(hasHeaderTime ? [] : ['TIMESTAMP'])],
    hasEstimates: false,
    hasGasFloor: false,
  }
  return { ...guardBlock(borrowed, header), isBorrowed: true }
}
