/** Runs every role as the systemd units do, and sends a web page's requests to each port that is listening. */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { PORTS } from '#base/io/net/ports.ts'
import { Anvil } from '#test/support/anvil.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { listeningPorts } from '#test/support/listening-ports.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { outcomesAt } from '#test/support/web-requests.ts'

const HTTP_KINDS = Object.entries(PORTS).flatMap(([kind, { flags }]) => (flags[0] === 'listen' ? [] : kind))
const REJECTED = ['rejected', 'rejected']

test(
  'no port of a cluster serves a web page, apart from the origins of the public port',
  needs('anvil'),
  async () => {
    await using stack = new AsyncDisposableStack()
    const { path: dir } = stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-ports-')))
    const anvil = stack.adopt(await Anvil.plain('--block-time', '2'), (it) => it.stop())
    const host = `127.${randomInt(1, 255)}.${randomInt(255)}.1`
    const path = join(dir, 'drover.yaml')
    const vhosts = ['proxy.example']
    const file = {
      cluster: 'ports',
      chain: 31337,
      datadir: dir,
      machines: { n1: { address: host, roles: ['master', 'replica', 'gateway', 'dashboard'] } },
      feed: { vhosts, embedded: 'n1', metricsPort: 8651 },
      master: { vhosts, client: anvil.http, localProving: 'off' },
      replica: { vhosts, rpcThreads: 2, minFreeDisk: 0, state: 'on-demand' },
      gateway: { vhosts, processes: 2, controlPort: 8671, corsOrigins: ['app.example'] },
      dashboard: { vhosts },
      snapshots: { url: join(dir, 'snapshots'), trim: false },
    }
    writeFileSync(path, JSON.stringify(file))
    const units = ['master', 'except-master'].map((roles) =>
      stack.adopt(
        new DroverProcess('run', '--config', path, '--roles', roles),
        async (it) => void (await it.kill('SIGINT')),
      ),
    )
    await Promise.all(units.map((unit) => unit.start()))

    const ports = await waitFor('every HTTP port', 120_000, async () => {
      const found = (await Promise.all(units.map(({ pid }) => listeningPorts(Number(pid), host)))).flat()
      const kinds = found.map(({ kind }) => String(kind)).filter((kind) => HTTP_KINDS.includes(kind))
      // The feed host and the snapshot job each have a metrics port.
      assert.deepEqual(kinds.sort(), [...HTTP_KINDS, 'metrics'].sort())
      return found
    })
    assert.deepEqual(
      units.map(({ pid }) => new Set(childrenOf(pid).map(({ argv }) => argv.includes('master')))),
      [new Set([true]), new Set([false])],
    )

    for (const { port, kind = assert.fail(`port ${port} reports no kind`) } of ports) {
      const url = `http://${host}:${port}`
      if (!HTTP_KINDS.includes(kind)) {
        assert.equal((await fetch(url)).status, 400, kind)
        continue
      }
      const isPublic = kind === 'gateway'
      for (const [headers, expected] of [
        [{ host }, ['served', 'served']],
        [{ host: 'proxy.example' }, ['served', 'served']],
        [{ host: 'site.example' }, REJECTED],
        [{ host: 'site.example', origin: 'http://site.example' }, REJECTED],
        [{ host, origin: 'http://site.example' }, isPublic ? ['served', 'rejected'] : REJECTED],
        [{ host, origin: 'http://app.example' }, isPublic ? ['shared', 'served'] : REJECTED],
      ] as const)
        assert.deepEqual(await outcomesAt(url, headers), expected, `${kind}: ${JSON.stringify(headers)}`)
    }
  },
)
