# frozen_string_literal: true

# The row of Rails's cache store in `spread_libraries`.

require 'logger'
require 'active_support'
require 'active_support/cache'

url = "redis://127.0.0.1:#{ENV.fetch('SERVER_PORT')}/0"
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: url, namespace: 'cache', expires_in: 3600)
values = (0...32).to_h { |number| ["user#{number}", "value#{number}"] }
cache.write('cleared', 'soon')
cache.clear
cache.write_multi(values)
abort 'values are missing' unless cache.read_multi(*values.keys) == values
cache.delete_multi(values.keys.take(16))
abort 'the wrong keys are left' unless cache.read_multi(*values.keys).keys == values.keys.drop(16)
