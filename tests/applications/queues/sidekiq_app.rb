# Sidekiq. With the argument `produce` this file is a producer.

require 'sidekiq'

sentinels = ENV.fetch('NODES').split(',').map do |node|
  host, port = node.split(':')
  { host: host, port: Integer(port) }
end
# A gateway needs only its URL.
redis = ENV['URL'].to_s.empty? ? { url: 'redis://mymaster', sentinels: sentinels } : { url: ENV['URL'] }
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.configure_client { |config| config.redis = redis }
Sidekiq.logger.level = :warn

class Note
  include Sidekiq::Job

  def perform(number, _payload)
    File.write(ENV.fetch('DONE_FILE'), "#{number}\n", mode: 'a')
  end
end

if ARGV == ['produce']
  $stdout.sync = true
  $stdin.each_line do |line|
    Note.perform_async(Integer(line), 'x' * ENV['PAYLOAD_BYTES'].to_i)
    puts 'ok'
  rescue StandardError => e
    puts e.inspect
  end
end
