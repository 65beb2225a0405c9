/**
 * Edge features with real processes that follow geth: replicas that each store one part of the data, and a
 * gateway with TLS, API keys, an upstream and a relay.
 */
import assert from 'node:assert/strict'
import { connect as connectHttp2 } from 'node:http2'
import { once } from 'node:events'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { request as plainRequest } from 'node:http'
import { request } from 'node:https'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { WebSocket } from 'ws'
import { rpc } from '#gateway/testing/harness.ts'
import { partReadBy } from '#ethereum/rpc/methods/need.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { HOLDERS, startTokenChain, TOKEN, type TokenChain } from '#test/e2e/clients/token-chain.ts'
import { startControlRig } from '#test/e2e/control/rig.ts'
import { callData, Wallet } from '#test/e2e/geth/wallet.ts'
import { startBrowser } from '#test/support/browser.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { post, result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000
const KEY = 'the-key-of-the-shop'
const ORIGIN = 'https://app.example'

test('an edge gateway in front of partial replicas', {
  ...needs('geth', 'openssl'),
  timeout: scaled(600_000),
}, async (t) => {
  const wallet = new Wallet('shopper')
  await using chain = await startTokenChain({
    isFromGenesis: true,
    replicas: 1,
    funded: [wallet],
    replicaOptions: ['--trie'],
  })
  await using running = new AsyncDisposableStack()
  const { dir, feedAddress, gateway: whole } = chain.cluster
  const link = (id: string): string => `unix:${join(dir, `${id}.sock`)}`
  const start = async (...words: string[]) => {
    const process = running.adopt(
      new DroverProcess(...words, ...(words.includes('--port') ? [] : ['--port', '0'])),
      async (one) => void (await one.kill('SIGKILL')),
    )
    return { process, ...((await process.start()) as { http: string; admin: string }) }
  }
  const replica = (id: string, ...more: string[]) =>
    start(
      'replica',
      '--id',
      id,
      '--genesis',
      chain.genesisFile,
      '--feed',
      feedAddress,
      '--datadir',
      join(dir, id),
      '--listen',
      link(id),
      ...more,
    )
  const authority = makeAuthority(dir, 'authority')
  const files = { ...authority.issue('first'), keys: join(dir, 'keys.json'), audit: join(dir, 'audit') }
  writeFileSync(files.keys, JSON.stringify({ shop: { key: KEY, lane: 'private' } }))
  const replicaPort = String(await freePort())
  const replicaUrl = `http://127.0.0.1:${replicaPort}`
  const [edge] = await Promise.all([
    start(
      ...[
        'gateway',
        '--replicas',
        `${link('state')},${link('index')}`,
        '--admin-port',
        '0',
        '--log-level',
        'debug',
      ],
      ...['--forward-methods', 'unboundedCalls'], // its upstream serves the struct logs of blocks
      ...[
        '--https-cert',
        files.cert,
        '--https-key',
        files.key,
        '--keys',
        files.keys,
        '--audit-log',
        files.audit,
      ],
      ...['--vhosts', 'first,second'],
      ...['--upstreams', `http://127.0.0.1:9/${KEY},${chain.geth.http}`, '--private-relays', chain.geth.http],
    ),
    replica('state', '--serve', 'state', '--trie', '--port', replicaPort),
    replica('index', '--serve', 'index'),
  ])
  const tls = { ca: readFileSync(files.ca), servername: 'first' }
  const secure = async (path: string, body?: unknown) => {
    const how = {
      ...tls,
      agent: false,
      method: body ? 'POST' : 'GET',
      headers: { 'content-type': 'application/json' },
    }
    const [response] = await once(request(edge.http + path, how).end(JSON.stringify(body)), 'response')
    return { status: response.statusCode, body: await text(response) }
  }
  const served = async (): Promise<void> => {
    await Promise.all([chain.served(), chain.served(edge.admin)])
    await waitFor('both parts', WAIT_MS, () =>
      Promise.all([result(edge.admin, 'eth_gasPrice'), result(edge.admin, 'eth_getCode', [TOKEN])]),
    )
  }

  await t.test('two partial replicas serve each method like one full replica, after a reorg', async () => {
    await chain.grow()
    await served()
    await chain.reorg(1)
    await served()
    const calls = await callsOf(chain)
    const [expected, got] = await Promise.all(
      // `drover_status` lists the replicas, which differ.
      [whole.url, edge.admin].map(async (url) =>
        JSON.parse(await (await post(url, calls)).text(), (key, value) =>
          key === 'replicas' ? undefined : value,
        ),
      ),
    )
    assert.deepEqual(got, expected)
    assert.ok(JSON.stringify(got).split('"result":').length > 50)
  })

  await t.test('a trace needs both parts, so it is served by the upstream and marked as such', async () => {
    const call = rpc('debug_traceBlockByNumber', ['latest', { tracer: 'callTracer' }])
    const response = await post(edge.admin, call)
    assert.equal(response.headers.get('x-drover-forwarded'), 'upstream')
    assert.deepEqual(await response.json(), await (await post(whole.url, call)).json())
    for (const [method, unserved] of Object.entries({
      debug_traceBlockByNumber: '0xffff',
      debug_traceTransaction: `0x${'ee'.repeat(32)}`,
    })) {
      const rejected = await post(edge.admin, rpc(method, [unserved]))
      assert.equal(rejected.headers.get('x-drover-forwarded'), null)
      assert.match(await rejected.text(), /not found/)
    }
    const inside = [[{ transactions: [{}] }], { transactionIndex: 0 }]
    // geth lacks the method, but the upstream that is down may have it.
    await assert.rejects(result(edge.admin, 'eth_callMany', inside), /no upstream is available/)
    await assert.rejects(result(replicaUrl, 'eth_callMany', inside), /needs a replica with --serve all/)
  })

  await t.test(
    'a transaction sent with a private-relay API key goes to the relay, and its status is tracked until inclusion',
    async () => {
      const raw = await wallet.sign({ to: HOLDERS[0], value: 1n })
      const call = async (method: string, param: string) =>
        JSON.parse((await secure(`/${KEY}`, rpc(method, [param]))).body).result
      const hash = await call('eth_sendRawTransaction', raw)
      assert.deepEqual(await call('drover_transactionStatus', hash), { status: 'pending', lane: 'private' })
      await chain.grow([raw])
      await served()
      const { status, blockHash } = await call('drover_transactionStatus', hash)
      assert.deepEqual([status, blockHash], ['included', chain.blocks.at(-1)?.hash])
      await waitFor(
        'its line in the audit log',
        WAIT_MS,
        () => readFileSync(files.audit, 'utf8').includes(hash) || undefined,
      )
    },
  )

  await t.test(
    'HTTPS and WSS require an API key, and the certificate and keys reload without a restart',
    async () => {
      assert.deepEqual(
        [(await secure('/', rpc('eth_chainId'))).status, (await secure('/metrics')).status],
        [401, 404],
      )
      await assert.rejects(fetch(edge.http.replace('https', 'http')))
      const session = connectHttp2(edge.http, tls)
      for (const [method, path, status] of [
        ['POST', '/', 401],
        ['GET', '/', 401],
        ['POST', `/${KEY}`, 200],
      ] as const) {
        const headers = { ':method': method, ':path': path, 'content-type': 'application/json' }
        const stream = session.request(headers, { endStream: false }).end(JSON.stringify(rpc('eth_chainId')))
        assert.equal((await once(stream.resume(), 'response'))[0][':status'], status)
      }
      session.destroy()
      const long = Array(1_000).fill(rpc('eth_getCode', [TOKEN]))
      assert.equal(JSON.parse((await secure(`/${KEY}`, long)).body).length, long.length)
      const socket = new WebSocket(`${edge.http}/${KEY}`, tls)
      await once(socket, 'open')
      socket.send(JSON.stringify(long))
      assert.equal(JSON.parse((await once(socket, 'message'))[0]).length, long.length)
      assert.match(await (await fetch(`${edge.admin}/keys`)).text(), /^\{"shop":\{"calls":2004,/)

      const renewed = authority.issue((tls.servername = 'second'))
      for (const kind of ['cert', 'key'] as const) copyFileSync(renewed[kind], files[kind])
      writeFileSync(files.keys, `{"shop": {"key": ${KEY}}}`)
      await waitFor(
        'the invalid file to be rejected',
        WAIT_MS,
        () => edge.process.log.includes('is not JSON') || undefined,
      )
      assert.equal(
        (await waitFor('the new certificate', WAIT_MS, () => secure(`/${KEY}`, rpc('eth_chainId')))).status,
        200,
      )
      writeFileSync(files.keys, '{}')
      assert.equal((await once(socket, 'close'))[0], 1008)
      assert.ok(!(edge.process.log + readFileSync(files.audit, 'utf8')).includes(KEY))
    },
  )

  await t.test(
    'API keys in the control store apply immediately, and still apply at a start while the store is down',
    async () => {
      await using control = await startControlRig('drover', { count: 1 })
      const words = ['gateway', '--replicas', link('r1'), '--keys', 'control', ...control.flags]
      const { http } = await start(...words)
      const command = async (...more: string[]) =>
        (await DroverProcess.run('key', ...more, ...control.flags)).output.trim()
      const key = await command('add', 'shop', '--rate', '100')
      await waitFor('the new key', WAIT_MS, () => result(`${http}/${key}`, 'eth_chainId'))
      assert.match(
        await command('set', 'shop', '--deny', 'eth_chainId', '--rate', 'unset'),
        /^shop +deny eth_chainId$/,
      )
      await waitFor(
        'the new policy of the key',
        WAIT_MS,
        async () => (await post(`${http}/${key}`, rpc('eth_chainId'))).status === 403 || undefined,
      )
      await control.members[0]?.process.kill('SIGKILL')
      assert.equal((await post(`${(await start(...words)).http}/${key}`, rpc('eth_chainId'))).status, 403)
    },
  )

  await t.test("--rpc-prefix serves its paths, and WebSockets have geth's default origins", async () => {
    const { http } = await start('gateway', '--replicas', link('r1'), '--rpc-prefix', '/eth')
    await waitFor('a replica', WAIT_MS, () => result(`${http}/eth/mainnet`, 'eth_blockNumber'))
    const missing = await post(`${http}/rpc?key=1`, rpc('eth_chainId'))
    assert.match(`${missing.status} ${await missing.text()}`, /^404 \/rpc not found: .*--rpc-prefix/)
    for (const [path, origin, expected] of [
      ['/eth/ws', `http://localhost:${new URL(http).port}`, /open/],
      ['/', 'http://localhost', /open/],
      ['/', `http://${hostname()}:3000`, /open/],
      ['/', 'https://localhost', /403/],
      ['/', 'http://localhost.example', /403/],
      ['/', http, /403/],
      ['/ws', undefined, /404/],
    ] as const) {
      const socket = new WebSocket(http + path, { origin })
      const outcome = await once(socket, 'open').then(() => (socket.close(), 'open'), String)
      assert.match(outcome, expected, `${path} from ${origin}`)
    }
  })

  await t.test('--cors-origins applies to each kind of response, and to WebSockets', async () =>
    checkOrigins((await start('gateway', '--replicas', link('r1'), '--cors-origins', ORIGIN)).http),
  )

  await t.test('two gateways, of which one has two processes', async (group) => {
    await using control = await startControlRig('drover', { count: 1 })
    const command = async (...more: string[]) =>
      (await DroverProcess.run('key', ...more, ...control.flags)).output.trim()
    const [limited, oneSocket, web] = await Promise.all([
      command('add', 'limited', '--rate', '1', '--burst', '20'),
      command('add', 'single', '--sockets', '1'),
      command('add', 'web', '--origins', 'http://localhost:*'),
    ])
    const words = [
      'gateway',
      '--replicas',
      link('r1'),
      '--keys',
      'control',
      '--admin-port',
      '0',
      ...control.flags,
    ]
    const gateways = await Promise.all([
      start(...words, '--id', 'g1', '--cors-origins', `${ORIGIN},http://127.0.0.1:*`),
      start(...words, '--id', 'g2', '--processes', '2', '--cors-origins', '*'),
    ])
    const [single, several] = gateways
    for (const { admin } of gateways)
      await waitFor('a lease', WAIT_MS, () => result(admin, 'eth_blockNumber'))
    const metricsAt = async (admin: string) => (await fetch(`${admin}/metrics`)).text()

    await group.test("share a key's WebSockets and its rate, and report its usage", async () => {
      const socket = new WebSocket(`${single.http}/${oneSocket}`)
      await once(socket, 'open')
      await waitFor('the WebSocket to count at the other gateway', WAIT_MS, async () => {
        const other = new WebSocket(`${several.http}/${oneSocket}`).on('open', () => other.close())
        await once(other, 'close').catch(() => {})
        return /key="single",reason="sockets"/.test(await metricsAt(several.admin)) || undefined
      })
      socket.close()
      const batch = Array(600).fill(rpc('eth_chainId'))
      assert.equal((await post(`${several.http}/${limited}`, batch)).status, 200)
      // On its own, the other gateway would make the key wait for one second at most.
      await waitFor('the debt to reach the other gateway', WAIT_MS, async () => {
        const { headers } = await post(`${single.http}/${limited}`, rpc('eth_chainId'))
        return Number(headers.get('retry-after')) > 300 || undefined
      })
      const metrics = await metricsAt(several.admin)
      assert.match(metrics, /^drover_gateway_key_calls_total\{key="limited"\} 600$/m)
      assert.match(metrics, /^drover_gateway_key_calls_total\{key="web"\} 0$/m)
      assert.ok(!metrics.includes(limited))
      await command('remove', 'limited')
      for (const { admin } of gateways)
        await waitFor(
          'the series to go',
          WAIT_MS,
          async () => !/key="limited"/.test(await metricsAt(admin)) || undefined,
        )
    })

    await group.test("let a browser use a key only from the key's origins", needs('chromium'), async () => {
      const browser = await startBrowser()
      running.defer(() => browser.close())
      for (const [host, expected] of [
        ['localhost', /^200 a {"jsonrpc.*"result".*\n200 a .*"result".*\nopen$/],
        [
          '127.0.0.1',
          /^(403 a .*origin http:\/\/127.0.0.1:\d+ is not allowed for this API key.*\n){2}error$/,
        ],
      ] as const) {
        const url = `http://${host}:${new URL(edge.admin).port}/live`
        const page = await browser.open(url, { width: 800, scheme: 'light' })
        await waitFor(
          'the page',
          WAIT_MS,
          async () => (await page.evaluate('location.href')) === url || undefined,
        )
        for (const { http } of gateways)
          assert.match(String(await page.evaluate(browserScript(http, web))), expected)
      }
    })
  })
})

/** Checks a port that allows `ORIGIN`, with responses of the handler and of the HTTP server itself. */
async function checkOrigins(url: string): Promise<void> {
  const session = connectHttp2(url)
  const tooLarge = { 'content-length': '999999999' }
  for (const origin of [ORIGIN, 'https://other.example', 'http://localhost']) {
    for (const [method, path, more] of [
      ['POST', '/', {}],
      ['POST', '/', tooLarge],
      ['OPTIONS', '/', {}],
      ['GET', '/missing', {}],
      ['GET', '/metrics', { 'accept-encoding': 'gzip' }],
    ] as const) {
      const headers = { origin, 'content-type': 'application/json', ...more }
      const first = plainRequest(url + path, { method, headers, agent: false }).on('error', () => {})
      const second = session.request({ ':method': method, ':path': path, ...headers }).on('error', () => {})
      if (more === tooLarge) first.flushHeaders()
      else for (const one of [first, second]) one.end()
      const [[{ headers: ofFirst }], [ofSecond]] = await Promise.all([
        once(first, 'response'),
        once(second, 'response'),
      ])
      for (const got of [ofFirst, ofSecond]) {
        assert.equal(
          got['access-control-allow-origin'],
          origin === ORIGIN ? origin : undefined,
          `${method} ${path}`,
        )
        assert.equal(/X-Block-Number/.test(got['access-control-expose-headers']), origin === ORIGIN)
        assert.match(got.vary, /Origin$/)
      }
      for (const one of [first, second]) one.destroy()
    }
    const socket = new WebSocket(url, { origin })
    if (origin === ORIGIN) await once(socket, 'open').then(() => socket.close())
    else await assert.rejects(once(socket, 'open'), /403/)
  }
  session.destroy()
}

/** Returns a script that uses a key in the path, in a header and for a WebSocket. It yields a line for each. */
function browserScript(url: string, key: string): string {
  return `(async () => {
    const call = async (url, more) => {
      const headers = { 'content-type': 'application/json', 'x-request-id': 'a', ...more }
      const response = await fetch(url, { method: 'POST', headers, body: '${JSON.stringify(rpc('eth_chainId'))}' })
      return [response.status, response.headers.get('x-request-id'), await response.text()].join(' ')
    }
    const socket = new WebSocket('${url.replace('http', 'ws')}/${key}')
    const opened = new Promise((resolve) => (socket.onopen = socket.onerror = ({ type }) => resolve(type)))
    return [await call('${url}/${key}'), await call('${url}', { authorization: 'Bearer ${key}' }), await opened].join('\\n')
  })()`
}

/** Returns a call of each method that needs at most one part of the data. */
async function callsOf({ geth }: TokenChain): Promise<unknown[]> {
  const block = (await result(geth.http, 'eth_getBlockByNumber', ['latest', false])) as {
    hash: string
    transactions: string[]
  }
  const call = { to: TOKEN, data: callData('Token', 'balanceOf', [HOLDERS[0]]) }
  const values: Record<string, unknown> = {
    call,
    address: TOKEN,
    slot: '0x0',
    slots: [],
    data: '0x01',
    full: true,
    index: '0x0',
    types: ['trace'],
    block: 'latest',
    number: 'latest',
    newest: 'latest',
    blocks: '0x2',
    percentiles: [50],
    filter: { fromBlock: '0x0' },
    simulation: { blockStateCalls: [{ calls: [call] }] },
    calls: [[call, ['trace']]],
    bundles: [{ transactions: [call] }],
  }
  return Object.entries(METHODS)
    .filter(([, { where }]) => where === 'replica' || where === 'gateway')
    .filter(([name]) => partReadBy(name) !== 'all' && name !== 'eth_capabilities')
    .map(([name, method]) => {
      const hash = /Block|Header/.test(name) ? block.hash : block.transactions[0]
      const params = signatureOf(method).params.map((param) =>
        param.name === 'hash' ? hash : (values[param.name] ?? null),
      )
      return rpc(name, params, name)
    })
}
