/**
 * Forwards the calls that may reach a precompile which the rules lack. No probe can find such a precompile,
 * so masters announce on the feed whether `eth_config` has confirmed the list. Until it has, any *patterned*
 * address without code may be one (`ethereum/evm/portable/patterned-address.ts`).
 */
import type { StateOverrides } from '#ethereum/chain/call-input.ts'
import { PRECOMPILES_KEY } from '#ethereum/chain/fork/rules.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { evmVersionOf } from '#ethereum/evm/environment.ts'
import { isPatterned, PLACEHOLDERS } from '#ethereum/evm/portable/patterned-address.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { type BlockState, ForwardRequired, type RpcContext } from './rpc-context.ts'

/**
 * Returns the view on which a caller's calls run. If the precompiles are unconfirmed, it throws
 * ForwardRequired when it is asked for an account that may be one.
 *
 * @param overrides the request's state overrides. An account whose code they replace is no precompile.
 */
export function guardPrecompiles(
  { config, usesNearestRules }: Pick<RpcContext, 'config' | 'usesNearestRules'>,
  { view, header, rules }: BlockState,
  overrides: readonly (StateOverrides | undefined)[] = [],
): StateView {
  if (usesNearestRules || config.json[PRECOMPILES_KEY] === undefined) return view

  const mayBePrecompile = (address: Uint8Array): boolean => {
    const key = toHex(address)
    if (PLACEHOLDERS.has(key) || precompilesOf(evmVersionOf(rules)).has(key)) return false
    if (overrides.some((state) => state?.get(key)?.code?.length)) return false

    // Let the recipients of fees pass, because every call reads them.
    const recipients = [rules.set.feeRecipient(header), rules.set.evmRules?.baseFeeRecipient]
    return !recipients.some((recipient) => recipient !== undefined && equalBytes(recipient, address))
  }

  return {
    account(address, out) {
      const lookup = view.account(address, out)
      if (lookup === Lookup.missing || !isPatterned(address)) return lookup

      const hasCode = lookup === Lookup.found && toHex(out, 40, 72) !== EMPTY_CODE_HASH
      if (hasCode || !mayBePrecompile(address)) return lookup

      const message = `the node may have a precompile at ${toHex(address)}, so only a node that has this method can serve the call, through a gateway`
      throw new ForwardRequired({ reason: 'call_no_code', error: { code: CODE.server, message } })
    },
    slot: (address, slot, out) => view.slot(address, slot, out),
    code: (hash) => view.code(hash),
    blockHash: (number, out) => view.blockHash(number, out),
  }
}
