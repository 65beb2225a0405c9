/** Routing options of a gateway: upstreams, private relays, forwarded methods and the response cache. */
import type { OptionTable } from '#lib/options.ts'

export const routeOptions = {
  upstreams: {
    flag: 'upstreams',
    type: 'list',
    address: 'json-rpc',
    default: '',
    secret: 'url',
    value: 'url,...',
    group: 'Routing',
    help: 'Archive nodes or providers for requests that neither a replica nor the execution client can serve',
  },
  privateRelays: {
    flag: 'private-relays',
    type: 'list',
    address: 'json-rpc',
    default: '',
    secret: 'url',
    value: 'url,...',
    group: 'Routing',
    help: 'Relays that accept eth_sendRawTransaction and keep transactions out of the public mempool',
  },
  forwardMethods: {
    flag: 'forward-methods',
    type: 'list',
    default: '',
    value: 'method,...',
    group: 'Routing',
    help: 'Also forward these methods of the execution client: patterns such as debug_* for those that are off by default, exact names for unlisted ones, jsTracers for JavaScript tracers, unboundedCalls for traces and bundles whose output the client cannot limit, and eth_subscribe:NAME for an unlisted subscription',
  },
  denyMethods: {
    flag: 'deny-methods',
    type: 'list',
    default: '',
    value: 'method,...',
    group: 'Routing',
    help: 'Reject these methods and all with the same effect, whoever serves them, and these tracers of the execution client, such as debug_* or jsTracers. A bare * stands for all that only the client has',
  },
  preconfirmations: {
    flag: 'preconfirmations',
    type: 'switch',
    group: 'Routing',
    help: 'Return a receipt as soon as the execution client has it, as from a flashblock. Its block may then be unknown to the next request, or never exist',
  },
  cacheBytes: {
    flag: 'cache-size',
    type: 'bytes',
    default: '32MiB',
    min: 0,
    group: 'Routing',
    help: 'Size of the response cache, which is valid until the head changes; 0 disables it',
    over: 'the least recently used entries are evicted',
  },
} as const satisfies OptionTable
