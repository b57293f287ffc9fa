// Replaces a console's data with that of a cluster of NODES nodes and twice as many groups. Every
// twelfth node is down, and nodes 20 to 22 report a problem.

const range = (length) => Array.from({ length }, (_, nth) => nth + 1);
const isLive = (id) => id % 12 != 0;
const width = Math.floor(16384 / (2 * NODES));

const members = range(NODES).map((id) => ({
  id, address: `db-${id}:7379`, voter: id <= 5, standby: id > 5, live: isLive(id), zone: `zone-${id % 3}`,
  requests_per_second: isLive(id) ? 1000 + id : null, memory_bytes: 2 ** 30, disk_bytes: 2 ** 31,
}));
const groups = range(2 * NODES).map((nth) => {
  const nodes = [0, 1, 2].map((it) => ((nth + it) % NODES) + 1);
  const leader = nth == 30 ? null : nodes.find(isLive);
  const lags = nodes.filter((it) => it != leader).map((it) => [it, 0]);
  return { id: nth + 1, ranges: [[(nth - 1) * width, nth * width - 1]], nodes, leader, term: 2, applied: 9000, keys: 50000, has_lease: true, lags };
});
const reports = members.filter((it) => it.live).map(({ id }) => ({
  id, cpu_percent: 40, disk_free_bytes: 2 ** 36, trouble: id >= 20 && id <= 22 ? "the disk is full" : null,
}));

const fetchFromNode = window.fetch;
window.fetch = async (address, options) => {
  const changes = { state: { is_large: true, members, groups }, causes: { nodes: reports } };
  const real = await (await fetchFromNode(address, options)).json();
  return Response.json({ ...real, ...changes[address.pathname.split("/").pop()] });
};
