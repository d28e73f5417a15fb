"""The benchmark of sketches, time series, vector sets and CL.THROTTLE."""
