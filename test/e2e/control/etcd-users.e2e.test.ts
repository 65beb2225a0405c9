/** Drover as a user of a real etcd, with exactly the permission that docs/production/three-machines.md lists. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { appendFileSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { controlContract } from '#cluster/control/control.contract.ts'
import type { Control } from '#cluster/control/control.ts'
import { checkEtcd } from '#cluster/control/etcd/check.ts'
import { openControl, openEtcdGateway } from '#service/control/open.ts'
import { type CertificateFiles, identityOf } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { EtcdProcess, startControlRig } from './rig.ts'

const PASSWORD = 'HIDDEN: ü "x"'
const GUIDE = readFileSync(join(import.meta.dirname, '../../../docs/production/three-machines.md'), 'utf8')
const clock = createClock()

/** Starts an etcd with the users `drover` and `reader`, and with authentication still off. */
async function startEtcd(flags: readonly string[]) {
  const rig = await startControlRig('etcd', { count: 1, flags: ['--bcrypt-cost=4', ...flags] })
  const address = `127.0.0.1:${rig.members[0]?.port}`

  const post = async (path: string, body: object, token?: string): Promise<{ token?: string }> => {
    const headers = token === undefined ? {} : { authorization: token }
    const response = await fetch(`http://${address}/v3/auth/${path}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
    })
    return (await response.json()) as { token?: string }
  }
  const asRoot = async (path: string, body: object = {}): Promise<void> => {
    const { token } = await post('authenticate', { name: 'root', password: PASSWORD })
    const response = await post(path, body, token)
    assert.ok('header' in response, JSON.stringify(response))
  }

  const [, documented = ''] =
    /etcdctl role grant-permission drover --prefix (\w+) prod\//.exec(GUIDE) ??
    assert.fail('the guide has no such command')
  for (const [name, permType] of Object.entries({
    root: 'READ',
    drover: documented.toUpperCase(),
    reader: 'READ',
  })) {
    await asRoot('role/add', { name })
    await asRoot('role/grant', { name, perm: { permType, key: btoa('eu/'), range_end: btoa('eu0') } })
    await asRoot('user/add', { name, password: PASSWORD })
    await asRoot('user/grant', { user: name, role: name })
  }

  const control = `etcd://${address}/eu`
  return {
    [Symbol.asyncDispose]: rig[Symbol.asyncDispose],
    rig,
    control,
    asRoot,
    client(user = `drover:${PASSWORD}`): Control {
      process.env['ETCDCTL_USER'] = user
      return openControl({ control, controlTimeoutMs: scaled(60_000) }, silent)
    },
    /** Returns the error of doctor's check, or `ok`. */
    async check(user: string, namespace = 'eu', tls?: CertificateFiles): Promise<string> {
      process.env['ETCDCTL_USER'] = user
      const gateway = openEtcdGateway(tls && identityOf(tls))
      const [check] = await checkEtcd({ addresses: [address], namespace }, { clock, gateway })
      gateway.close()
      return check !== undefined && 'error' in check ? check.error : 'ok'
    },
  }
}

/** Starts a watch, and returns a function that checks that a write succeeds and reaches that watch. */
async function watchWrites(control: Control, signal: AbortSignal): Promise<(value: string) => Promise<void>> {
  const { revision } = await control.list('watched')
  const watch = control.watch('watched', revision, signal)[Symbol.asyncIterator]()
  return async (value) => {
    const [change] = await Promise.all([watch.next(), control.write([{ key: 'watched', value }])])
    assert.equal(change.value[0].value, value)
  }
}

test('an etcd with users', needs('etcd'), async (t) => {
  await using etcd = await startEtcd([])
  await etcd.asRoot('enable')
  await controlContract(t, () => etcd.client())

  await t.test('checkEtcd names what is wrong with a user, and writes nothing', async (t) => {
    const control = etcd.client()
    t.after(() => control.close())

    assert.equal(await etcd.check(`drover:${PASSWORD}`), 'ok')
    assert.match(await etcd.check(''), /user name is empty: set ETCDCTL_USER/)
    assert.match(await etcd.check('drover:wrong'), /authentication failed.*correct ETCDCTL_USER/)
    assert.match(await etcd.check(`reader:${PASSWORD}`), /permission denied.*readwrite/)
    assert.match(await etcd.check(`drover:${PASSWORD}`, 'us'), /permission denied/)
    assert.ok((await control.list('')).items.every(({ key }) => key !== ''))
  })

  await t.test('commands log in, and print no password', async () => {
    const run = (password: string, ...words: string[]) => {
      Object.assign(process.env, { ETCDCTL_USER: 'drover', ETCDCTL_PASSWORD: password })
      return DroverProcess.run(...words, '--control', etcd.control).finally(
        () => delete process.env['ETCDCTL_PASSWORD'],
      )
    }
    const added = await run(PASSWORD, 'key', 'add', 'shop')
    const refused = await run('HIDDEN and wrong', 'key')
    const shown = await run(PASSWORD, 'config', 'show', 'gateway')

    assert.equal(added.code, 0, added.output)
    assert.match(refused.output, /authentication failed/)
    assert.ok(shown.output.includes(etcd.control), shown.output)
    assert.doesNotMatch(added.output + refused.output + shown.output, /HIDDEN/)
  })

  await t.test('a client and its watch outlast a restart, and authentication going off and on', async (t) => {
    const control = etcd.client()
    t.after(() => control.close())
    const write = await watchWrites(control, t.signal)
    await write('first')

    const member = etcd.rig.members[0]?.process ?? assert.fail()
    await member.kill('SIGKILL')
    await member.start()
    await write('restarted')

    await etcd.asRoot('disable')
    await write('off')
    await etcd.asRoot('enable')
    await write('on')
  })
})

test('a client renews a JWT that has expired, or predates a change of roles', needs('etcd'), async (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-jwt-'))
  const key = join(dir.path, 'key')
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  writeFileSync(key, privateKey.export({ type: 'sec1', format: 'pem' }))

  await using etcd = await startEtcd([`--auth-token=jwt,priv-key=${key},sign-method=ES256,ttl=3s`])
  await etcd.asRoot('enable')
  const control = etcd.client()
  t.after(() => control.close())
  const write = await watchWrites(control, t.signal)
  const { id } = await control.grant(600_000)
  await write('first')

  await clock.sleep(4_100)
  await write('expired')
  assert.equal(await control.renew(id), true)

  await etcd.asRoot('role/add', { name: 'other' })
  await write('changed')
})

/** Creates a self-signed certificate for 127.0.0.1. `ca` is the file in which the caller collects the trusted ones. */
function selfSigned(dir: string, subject: string, usage: string): CertificateFiles {
  const cert = join(dir, `${subject}.pem`)
  const key = join(dir, `${subject}.key`)
  const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-keyout', key]
  const extensions = ['-addext', 'subjectAltName=IP:127.0.0.1', '-addext', `extendedKeyUsage=${usage}`]
  execFileSync('openssl', ['req', '-x509', ...newKey, ...extensions, '-subj', `/${subject}`, '-out', cert], {
    stdio: 'ignore',
  })

  const ca = join(dir, 'ca.pem')
  appendFileSync(ca, readFileSync(cert))
  return { cert, key, ca }
}

test('an etcd with users that also requires client certificates', needs('etcd', 'openssl'), async (t) => {
  await using etcd = await startEtcd([])
  await etcd.asRoot('enable')
  const { process: plain, address: peer, port, dir } = etcd.rig.members[0] ?? assert.fail()
  await plain.kill('SIGTERM')

  const server = selfSigned(etcd.rig.dir, 'CN=etcd', 'serverAuth,clientAuth')
  const serverOnly = selfSigned(etcd.rig.dir, 'CN=server', 'serverAuth')
  const named = selfSigned(etcd.rig.dir, 'CN=drover', 'clientAuth')
  const unnamed = selfSigned(etcd.rig.dir, 'O=drover', 'clientAuth')

  /** Starts the member with its own certificate, and waits until doctor's check with the client's has this result. */
  const expect = async (own: CertificateFiles, client: CertificateFiles, expected: RegExp): Promise<void> => {
    const url = `https://127.0.0.1:${port}`
    const flags = {
      name: 1,
      'data-dir': dir,
      'listen-peer-urls': `http://${peer}`,
      'listen-client-urls': url,
      'advertise-client-urls': url,
      'election-timeout': 500,
      'heartbeat-interval': 50,
      'cert-file': own.cert,
      'key-file': own.key,
      'trusted-ca-file': own.ca,
      'client-cert-auth': true,
    }
    const member = new EtcdProcess(Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`))
    await using _member = { [Symbol.asyncDispose]: () => member.kill('SIGKILL') }
    await member.start()

    await waitFor(String(expected), 20_000, async () => {
      assert.match(await etcd.check(`drover:${PASSWORD}`, 'eu', client), expected)
      return true
    })
  }

  await t.test('accepts a password with a certificate that has no common name', () =>
    expect(server, unnamed, /^ok$/),
  )
  await t.test('explains the refusal of a common name', () =>
    expect(server, named, /HTTP 400.*without a common name/),
  )
  await t.test("explains that etcd's certificate lacks the client usage", () =>
    expect(serverOnly, unnamed, /own certificate/),
  )
})
