/**
 * Implements `eth_createAccessList` (EIP-2930) as geth does: the call is repeated with the access list of the
 * previous run until the list stops changing.
 */
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { createdAddress, recoverAuthority } from '#ethereum/chain/transaction/sender.ts'
import { TRANSACTION_GAS_MAX } from './estimate-gas.ts'
import type { AccessListItem } from '#ethereum/chain/transaction/transaction.ts'
import { type EvmEnvironment, SPEC } from '#ethereum/revm/evm-values.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { watchAccess } from '#ethereum/evm/trace/access-list.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import type { CallContext, CallInput, CallOutcome, CallRunner } from './call.ts'

export interface AccessListResult {
  readonly accessList: readonly AccessListItem[]
  /** The outcome of the call with this list. */
  readonly outcome: CallOutcome
}

const ZERO_ADDRESS = new Uint8Array(20)
const NONCE_MAX = (1n << 64n) - 1n

/**
 * Computes the access list of a call, and returns it with the outcome of the last run.
 *
 * @param input must include the nonce, which determines the address of a created contract
 */
export function* findAccessList(
  caller: CallRunner,
  input: CallInput,
  context: CallContext,
): Steps<AccessListResult> {
  // From Amsterdam on, execution may use at most a transaction's gas cap. The rest of the limit is for state
  // (EIP-8037).
  const blockEnvironment = environmentOf(context.header, context.rules, 'call')
  const environment = {
    ...blockEnvironment,
    ...(blockEnvironment.spec >= SPEC.amsterdam && { executionGasMax: TRANSACTION_GAS_MAX }),
  }
  const excluded = warmAddresses(input, environment)

  let accessList = watchAccess(input.accessList ?? [], excluded).list()
  for (;;) {
    context.pace()
    const watcher = watchAccess(accessList, excluded)
    const outcome = yield* caller.callInSteps({ ...input, accessList }, { ...context, environment, watcher })

    const found = watcher.list()
    const hasRun = outcome.kind !== 'rejected' && outcome.kind !== 'missing'
    if (!hasRun || isSame(found, accessList)) return { accessList, outcome }

    accessList = found
    if (context.isSliceOver?.()) yield
  }
}

/**
 * Returns the addresses that are warm without an access list: the sender, the recipient, the precompiles, and
 * the authorities of EIP-7702 authorizations.
 */
function warmAddresses(
  input: CallInput,
  { chainId: ownChainId, ...version }: EvmEnvironment,
): ReadonlySet<Hex> {
  const { from = ZERO_ADDRESS, to, nonce = 0n, authorizationList = [] } = input
  const out = new Set<Hex>(precompilesOf(version))
  out.add(toHex(from)).add(toHex(to ?? createdAddress(from, nonce)))

  for (const authorization of authorizationList) {
    const { chainId } = authorization
    const isForOtherChain = chainId !== 0n && chainId !== ownChainId
    if (isForOtherChain || authorization.nonce === NONCE_MAX) continue
    const authority = recoverAuthority(authorization)
    if (authority !== undefined) out.add(toHex(authority))
  }
  return out
}

/** Compares two lists that are both sorted by address and key. */
function isSame(a: readonly AccessListItem[], b: readonly AccessListItem[]): boolean {
  const bytesOf = (list: readonly AccessListItem[]): Uint8Array =>
    encodeRlp(list.map(({ address, storageKeys }) => [address, storageKeys]))
  return equalBytes(bytesOf(a), bytesOf(b))
}
