import * as probe from "./probe.mjs";

/** A middleware that keeps a late order from its handler until pm2 has sent its signal. */
export async function authenticate(req, _res, next) {
  if (req.path.startsWith("/orders/late")) {
    probe.record("authenticating slowly");
    await probe.awaitSignal();
  }
  next();
}

export async function charge(order, { signal }) {
  if (order.startsWith("slow")) {
    probe.record("charging slowly");
    await (order === "slow-abandoned" ? probe.outlastDefaultKillTimeout() : probe.awaitSignal());
    signal.throwIfAborted();
    probe.record("charged slowly");
  } else {
    probe.record("charging");
    await probe.awaitGate("charge");
  }
  return "paid";
}
