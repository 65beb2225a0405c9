/**
 * Composes `eth_getAccountInfo` from three calls, for a node or an upstream that lacks the method, such as
 * geth. Foundry tries the method once and then relies on it, so it must work at every block at which those
 * three calls do.
 */

const METHODS = ['eth_getBalance', 'eth_getTransactionCount', 'eth_getCode']

/**
 * Returns the result, or the first response that has no value.
 *
 * @param request sends a method with the parameters of the original call, which the three methods share
 * @param valueOf returns undefined for an error
 */
export async function composeAccountInfo<Response>(
  request: (method: string) => Promise<Response>,
  valueOf: (response: Response) => unknown,
): Promise<{ readonly result: object } | { readonly failure: Response }> {
  const responses = await Promise.all(METHODS.map((method) => request(method)))
  const values = responses.map(valueOf)
  const failed = values.findIndex((value) => value == null)
  const [balance, nonce, code] = values
  return failed < 0 ? { result: { balance, nonce, code } } : { failure: responses[failed] as Response }
}
