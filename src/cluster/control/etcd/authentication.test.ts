import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { EtcdGateway } from '#cluster/control/etcd-gateway.ts'
import { withUser } from './authentication.ts'
import { parseResponse } from './responses.ts'

const header = { revision: '1' }

/** Creates a client of a member that accepts only `state.token`, or anyone if that is undefined. */
function setUp() {
  const state = { token: 'first' as string | undefined, password: 'secret', logins: 0, nowMs: 0 }

  const respond = ({ path, body, token }: Parameters<EtcdGateway['post']>[1]): object => {
    if (path === 'auth/authenticate') {
      state.logins++
      const isRight = 'password' in body && body.password === state.password
      return isRight
        ? { header, token: state.token }
        : { code: 3, message: 'etcdserver: authentication failed' }
    }
    if (state.token === undefined || token === state.token) return { header }

    const [code, message] = token
      ? [16, 'etcdserver: invalid auth token']
      : [3, 'etcdserver: user name is empty']
    const cancel_reason = `rpc error: code = Unauthenticated desc = ${message}`
    if (path === 'watch') return { result: { header, created: true, canceled: true, cancel_reason } }
    return path === 'lease/keepalive' ? { error: { code, message } } : { code, message }
  }

  const member: EtcdGateway = {
    async *post(_address, request) {
      yield respond(request)
    },
    close() {},
  }
  const clock = { ...createVirtualClock(), nowMs: () => state.nowMs }
  const gateway = withUser(member, { name: 'drover', password: 'secret' }, clock)

  const call = async (path = 'kv/range'): Promise<void> => {
    const responses: unknown[] = []
    for await (const document of gateway.post(
      'a:1',
      { path, body: {}, needsLeader: true },
      new AbortController().signal,
    ))
      responses.push(parseResponse(document, 'a:1'))
    assert.deepEqual(responses, [{ header }])
  }
  return { state, call }
}

for (const path of ['kv/range', 'lease/keepalive', 'watch'])
  test(`withUser logs in once for concurrent requests to ${path}, and again when the token expires`, async () => {
    const { state, call } = setUp()
    await Promise.all([call(path), call(path), call(path)])
    await call(path)
    assert.equal(state.logins, 1)

    state.token = 'second'
    await Promise.all([call(path), call(path)])
    assert.equal(state.logins, 2)
  })

test('withUser sends no password to an etcd that asks for none', async () => {
  const { state, call } = setUp()
  state.token = undefined
  await call()
  assert.equal(state.logins, 0)
})

test('withUser waits before it tries a rejected password again', async () => {
  const { state, call } = setUp()
  state.password = 'other'
  for (let i = 0; i < 3; i++)
    await assert.rejects(call(), { code: 'control/etcd', message: /ETCDCTL_PASSWORD/ })
  assert.equal(state.logins, 1)

  Object.assign(state, { password: 'secret', nowMs: 5_000 })
  await call()
})
