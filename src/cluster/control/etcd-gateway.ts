/**
 * Interface to etcd's v3 JSON gateway. It is implemented over HTTP in production, and by a model in the
 * simulator.
 */
export interface EtcdGateway {
  /**
   * Posts a request to one etcd member and yields the JSON documents of the response as they arrive,
   * including error documents. Only a watch yields more than one.
   *
   * @param request its `path` is relative to `/v3/`. With `needsLeader`, a member that has no leader rejects the request
   *   instead of waiting for one, and ends a watch. `token` identifies an etcd user
   * @throws Fault net/unreachable, also when the signal is aborted or the response is not from etcd's API;
   *   net/response-too-large; control/etcd
   */
  post(
    address: string,
    request: {
      readonly path: string
      readonly body: object
      readonly needsLeader: boolean
      readonly token?: string | undefined
    },
    signal: AbortSignal,
  ): AsyncIterable<unknown>
  close(): void
}
