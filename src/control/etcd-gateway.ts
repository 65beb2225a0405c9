/** The JSON form of etcd's API (version 3) at one member: HTTP in production, a model in the simulation. */
export interface EtcdGateway {
  /**
   * Gives the documents of the answer as they arrive, also that of an error. Only a watch has several.
   * @param request its `path` follows `/v3/`
   * @throws Fault net/unreachable, also when the signal is aborted; net/response-too-large
   */
  post(
    address: string,
    request: { readonly path: string; readonly body: object },
    signal: AbortSignal,
  ): AsyncIterable<unknown>
  close(): void
}
