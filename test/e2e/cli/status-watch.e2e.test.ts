/** `drover status --watch` without a terminal: one picture of a running cluster, from its gateway and from its dashboard. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled } from '#test/support/wait.ts'
import { untilServing } from './serving.ts'

test('one picture of a cluster is printed, whichever member is asked', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async () => {
  const ports = ['--port', String(await freePort()), '--dashboard-port', String(await freePort())]
  const dev = new DroverProcess('dev', '--replicas', '2', ...ports)
  try {
    const { gateway, page } = (await dev.start()) as { readonly gateway: string; readonly page: string }
    await untilServing(gateway, 2)
    const pictures = await Promise.all([
      DroverProcess.run('status', '--watch', '--gateway', gateway),
      DroverProcess.run('status', '--watch', '--dashboard', page),
    ])
    for (const { code, output } of pictures) {
      assert.equal(code, 0, output)
      assert.match(output, /^[●▲] .+\n {2}.*replica/)
      assert.match(output, /^ {2}head +\d+ /m)
      for (const id of ['client', 'm1', 'r1', 'r2', 'gateway'])
        assert.match(output, new RegExp(`^[●▲] +${id} .* \\d+ `, 'm'))
    }
    const { code, output } = await DroverProcess.run('status', '--watch', '--dashboard', gateway)
    assert.equal(code, 2)
    assert.match(output, /^drover: --dashboard \S+ is a gateway's HTTP port, not a dashboard's/m)
    const closed = await DroverProcess.run('status', '--watch', '--dashboard', '127.0.0.1:1')
    assert.equal(closed.code, 1)
    assert.match(
      closed.output,
      /^drover: cannot get status from the dashboard at .*connection refused.* \[dashboard\/unreachable\]$/m,
    )
  } finally {
    await dev.stop()
  }
})
