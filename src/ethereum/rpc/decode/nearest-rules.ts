/**
 * Decodes the parameters of `drover_callWithNearestRules`, which runs another call under the rules of the
 * last fork that this release knows.
 */
import { failed } from '#ethereum/rpc/server/errors.ts'
import { readParams, required, string } from './params.ts'

const WRAPPED = ['eth_call', 'eth_estimateGas'] as const
export type NearestRulesMethod = (typeof WRAPPED)[number]

/** Returns whether `drover_callWithNearestRules` can run a method. */
export function runsWithNearestRules(method: unknown): method is NearestRulesMethod {
  return WRAPPED.some((name) => name === method)
}

/**
 * Returns the wrapped method and its undecoded parameters.
 *
 * @throws RpcFailure
 */
export function nearestRulesParams(params: unknown): readonly [NearestRulesMethod, unknown] {
  const [method, inner] = readParams(
    params,
    required(string),
    required((value) => value),
  )
  if (runsWithNearestRules(method)) return [method, inner]
  throw failed('invalidParams', `invalid argument 0: the method must be ${WRAPPED.join(' or ')}`)
}
