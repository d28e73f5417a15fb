# frozen_string_literal: true

# The job that Sidekiq's worker runs for spread_queues.py. As a program, this file sends a job for each line of input.

require 'sidekiq'
require 'sidekiq/api'

# An election on a busy machine can outlast the default timeout.
SERVER = { url: "redis://127.0.0.1:#{ENV.fetch('SERVER_PORT')}/0", network_timeout: 120 }.freeze
Sidekiq.configure_client { |config| config.redis = SERVER.dup }
Sidekiq.configure_server { |config| config.redis = SERVER.dup }

class Record
  include Sidekiq::Job

  def perform(number)
    File.write('sidekiq.runs', "#{number}\n", mode: 'a')
  end
end

if $PROGRAM_NAME == __FILE__
  $stdin.each_line { |line| Record.perform_async(Integer(line)) }
  stats = Sidekiq::Stats.new
  abort "jobs are left or have failed: #{stats.inspect}" unless stats.enqueued.zero? && stats.failed.zero?
end
